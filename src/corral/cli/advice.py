"""Completes the commands that messages recommend, so that they reach what the running command has reached.

Without its options a pasted command would fail, or would change another cluster at the default address. The code that
writes a message does not know the command line, so the options are added where the message is shown.
"""

from __future__ import annotations

import os
import re
import shlex
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click
from click.core import ParameterSource

from corral.cli.combinations import find_parameter
from corral.cli.main import corral
from corral.ops.errors import OpsError
from corral.system.settings.redaction import redact_assignment

if TYPE_CHECKING:
    from collections.abc import Iterator

COMMAND: Final = re.compile(r"""(?<![\w'.-])(?<![Uu]ser[ :])(?<![Gg]roup )corral (?:'[^'\n]*'|"'"|(?!  )[^`;'\n])+""")
"""A command in a message ends at a backtick, a semicolon, two spaces, or the end of the line.

A user or a group may be named like a command.
"""

_ACCESS: Final = ("-b", "--command-config", "-X", "--zookeeper", "--client-configuration")
_SSH: Final = ("--ssh-command", "--remote-command")
_WITHIN_GROUP: Final = {
    "cluster": _SSH,
    "ensemble": _SSH,
    "move": ("--from", "--to", "--from-config", "--to-config", "--name", "--topic"),
    "replicator": ("--key-file",),
    "start": ("--data-dir", "--address", "--port"),
    "stop": ("--data-dir",),
    "timeline": ("--data-dir",),
}
"""Options that other commands use with another meaning, by the first word of the recommended command."""
_CONNECTION_SETTINGS: Final = ("bootstrap.", "security.", "sasl.", "ssl.", "enable.ssl.")
_REVERSED: Final = {"--from-config": "--to-config", "--to-config": "--from-config"}
"""``move cutover --back`` recommends a copy in the other direction."""


def complete_advice(message: str) -> str:
    """Add to each command in a message the options of the running command that name its servers and login."""
    context = click.get_current_context(silent=True)
    if context is None:
        return message
    names = tuple(text for value in context.params.values() for text in _texts(value) if text.startswith("corral "))

    def complete(match: re.Match[str]) -> str:
        is_name = message.startswith(names, match.start()) and not message.endswith("`", 0, match.start())
        return match[0] if is_name else " ".join([match[0], *map(shlex.quote, _missing(context, match[0]))])

    return COMMAND.sub(complete, message)


@contextmanager
def completing_errors() -> Iterator[None]:
    """Apply :func:`complete_advice` to the error that ends a command."""
    try:
        yield
    except click.ClickException as error:
        vars(error)["message"] = complete_advice(error.message)
        raise
    except OpsError as error:
        error.args = (complete_advice(str(error)),)
        raise


def _split_command(words: list[str]) -> tuple[click.Command, list[str]]:
    """The command that the words after ``corral`` begin with, and its arguments."""
    command: click.Command = corral
    while words and isinstance(command, click.Group):
        if (found := command.get_command(click.Context(command), words[0])) is None:
            break
        command, words = found, words[1:]
    return command, words


def _missing(context: click.Context, line: str) -> Iterator[str]:
    words = line.split()[1:]
    command, arguments = _split_command(words)
    # A placeholder such as SAME_ARGUMENTS includes the options.
    if isinstance(command, click.Group) or "_ARGUMENTS" in line:
        return
    implied: dict[str, list[str]] = {}
    if target := _given(context, "TARGET"):
        if find_parameter(command, "TARGET") is None:
            implied = {"-b": target, "--command-config": _admin_properties(Path(target[0]))}
        elif not arguments or arguments[0].startswith("-"):
            yield from target
    for spelling in (*_ACCESS, *_WITHIN_GROUP.get(words[0], ())):
        option = find_parameter(command, spelling)
        if option is not None and set(option.opts).isdisjoint(arguments):
            own = _REVERSED.get(spelling, spelling) if context.params.get("back") else spelling
            for value in _given(context, own) or implied.get(spelling, []):
                yield from (spelling, value)


def _given(context: click.Context, spelling: str) -> list[str]:
    """The values of a parameter. Those of the environment count, because it may have been set for one command only."""
    parameter = find_parameter(context.command, spelling)
    name = "" if parameter is None else parameter.name or ""
    if context.get_parameter_source(name) not in (ParameterSource.COMMANDLINE, ParameterSource.ENVIRONMENT):
        return []
    values = _texts(context.params[name])
    if spelling == "-X":
        return [redact_assignment(each) for each in values if each.startswith(_CONNECTION_SETTINGS)]
    if spelling in _SSH:
        # Another program's arguments may have a password in any form.
        return [name.upper() if len(each.split()) > 1 else each for each in values]
    return values


def _texts(value: object) -> list[str]:
    return [str(each) for each in (value if isinstance(value, tuple) else (value,)) if each is not None]


def _admin_properties(target: Path) -> list[str]:
    """The login that ``cluster init --secure`` has written, for a cluster or for one of its brokers."""
    root = next((parent.parent for parent in target.parents[:2] if parent.name == "brokers"), target)
    return [path for path in (f"{root}/admin.properties", f"{root}-admin.properties") if os.path.isfile(path)][:1]  # noqa: PTH113 - Path raises for a long name
