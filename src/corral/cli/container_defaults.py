"""In a container, a command that names no server is for the container's own.

A command that names any other server gets nothing, so that no login is sent where it does not belong.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.cli.combinations import find_parameter
from corral.ops.container.defaults import Defaults, read_defaults

if TYPE_CHECKING:
    import click

_WITH_CONFIGURATION: Final = ("status", "safe-to-stop", "doctor", "recover")
_CLIENTS: Final = frozenset(
    "acl apply backup cluster config doctor ensemble export group quota restore schema shell token topic transaction"  # noqa: SIM905
    " user".split()
)
_ACCESS: Final = "TARGET -b --command-config --zookeeper --client-configuration --tls --ca --certificate"
_ONE_SERVER: Final = "ARGUMENTS PROPERTIES --port --address --data-dir --zookeeper-port"
_CONNECTION_SETTINGS: Final = ("bootstrap.", "metadata.broker.", "security.", "sasl.", "ssl.")
_LOCAL_BROKER: Final = ("localhost:9092", "127.0.0.1:9092")


def complete_arguments(context: click.Context, words: tuple[str, ...], arguments: list[str]) -> list[str]:
    """The arguments of a command, after those that the container adds. ``words`` follow ``corral``."""
    if (defaults := read_defaults(os.environ)) is None:
        return arguments
    command = context.command
    given = _Given(command, command.make_parser(context).parse_args(list(arguments))[0])
    return [*_missing(" ".join(words), given, defaults), *arguments]


class _Given:
    """A command line before its values are checked."""

    def __init__(self, command: click.Command, values: dict[str, object]) -> None:
        self.command, self._values = command, values

    def texts(self, spellings: str) -> list[str]:
        """The values of some options and arguments, whose spellings are separated by spaces."""
        parameters = filter(None, (find_parameter(self.command, spelling) for spelling in spellings.split()))
        values = [self._values.get(parameter.name or "") for parameter in parameters]
        items = [item for value in values for item in (value if isinstance(value, list | tuple) else [value])]
        return [str(item) for item in items if isinstance(item, str | bool)]


def _missing(name: str, given: _Given, defaults: Defaults) -> list[str]:
    if name == "tiers restore":
        first = given.texts("PROPERTIES")
        return [defaults.configuration] if defaults.configuration and not (first and Path(first[0]).is_file()) else []
    if name == "ensemble accept-loss":
        return [] if given.texts("DIRECTORY") else list(defaults.znodes[-1:])
    if name == "purge":
        return [] if given.texts("LOG_DIRECTORY") else list(defaults.znodes)
    if os.environ.get("CORRAL_BOOTSTRAP", "") != defaults.bootstrap:
        return []
    named = given.texts(_ACCESS)
    if name in _WITH_CONFIGURATION and defaults.configuration:
        return [] if named or given.texts(_ONE_SERVER) or "ZOOCFGDIR" in os.environ else [defaults.configuration]
    is_elsewhere = any(text not in _LOCAL_BROKER for text in named)
    has_own_settings = any(text.startswith(_CONNECTION_SETTINGS) for text in given.texts("-X"))
    if (
        name.split()[0] not in _CLIENTS
        or is_elsewhere
        or has_own_settings
        or (name == "shell" and given.texts("--user"))
    ):
        return []
    for options in defaults.clients:
        parameters = [find_parameter(given.command, spelling) for spelling in options]
        if all(parameters):
            has_variable = any(
                isinstance(each.envvar, str) and each.envvar in os.environ for each in parameters if each
            )
            return [] if has_variable or given.texts(" ".join(options)) else [*sum(options.items(), ())]
    return []
