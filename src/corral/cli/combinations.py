"""Options that have an effect only with others, or only without them. An option is obeyed or refused."""

from __future__ import annotations

import functools
from typing import Any, Final, NamedTuple

import click
from click.core import ParameterSource


class Rule(NamedTuple):
    """Options, separated by spaces. An argument is named in capitals."""

    options: str
    needs: str = ""
    """One of these must be given, too."""
    excludes: str = ""


_BROKERS: Final = "--bootstrap-server --command-config"
_SSH: Final = "--remote-command --ssh-command"

RULES: Final = {
    "backup": (Rule("--topic --wait -X", needs=_BROKERS), Rule("--client-configuration", needs="--zookeeper")),
    "restore": (
        Rule("--topic --config --resume -X", needs=_BROKERS),
        Rule("--client-configuration --acl --overwrite", needs="--zookeeper"),
    ),
    "broker": (Rule("--zookeeper-port", excludes="--zookeeper"),),
    "cluster init": (
        Rule(f"--at {_SSH}", needs="--on"),
        Rule("--address", excludes="--on"),
        Rule("--secure", needs="--kraft"),
    ),
    "cluster status": (Rule("--bootstrap-server", excludes="TARGET"), Rule(_SSH, needs="TARGET")),
    "cluster verify": (Rule("--bootstrap-server", excludes="TARGET"), Rule(_SSH, needs="TARGET")),
    "console": (Rule("--role", needs="--new-user"),),
    "doctor": (Rule("--bootstrap-server --zookeeper", excludes="TARGET"), Rule("--zookeeper", excludes="-b")),
    "replicator monitor": (
        Rule("--mail-from", needs="--mail-to --mail-server"),
        Rule("--metrics-address", needs="--metrics-port"),
    ),
    "replicator run": (Rule("--zookeeper-port", excludes="--zookeeper"),),
    "snapshot dump": (Rule("--data", excludes="--ncdu"),),
    "timeline run": (Rule("--address --hostname --users --certificate --key", needs="--port"),),
    "topic reassign": (
        Rule("--cancel --watch", excludes="--brokers --replication-factor --no-wait"),
        Rule("--cancel", excludes="--watch --throttle"),
        Rule("--watch", excludes="--dry-run --json"),
    ),
}
"""By command. A command can also check its options itself, as when the rule depends on their values."""


def find_parameter(command: click.Command, spelling: str) -> click.Parameter | None:
    """The option with a spelling, or the argument with a name in capitals."""
    for parameter in command.params:
        if spelling in parameter.opts or (isinstance(parameter, click.Argument) and spelling.lower() == parameter.name):
            return parameter
    return None


def given_options(spellings: str, *, or_in_environment: bool = False) -> list[str]:
    """Which of some options are on the command line."""
    context = click.get_current_context()
    sources = {ParameterSource.COMMANDLINE, *([ParameterSource.ENVIRONMENT] if or_in_environment else [])}
    parameters = {spelling: find_parameter(context.command, spelling) for spelling in spellings.split()}
    return [
        spelling
        for spelling, parameter in parameters.items()
        if parameter is not None and context.get_parameter_source(parameter.name or "") in sources
    ]


def enforce(*rules: Rule) -> None:
    """Raise click.UsageError if the command line breaks a rule. Environment variables never break one."""
    for rule in rules:
        for option in given_options(rule.options):
            if rule.needs and not given_options(rule.needs, or_in_environment=True):
                raise click.UsageError(f"{option} needs {' or '.join(rule.needs.split())}")
            for other in given_options(rule.excludes):
                if other != option:
                    raise click.UsageError(f"{option} cannot be combined with {other}")


def check_combinations(command: click.Command, name: str) -> None:
    """Let a command enforce its :data:`RULES` before it runs."""
    callback, rules = command.callback, RULES.get(name)
    if callback is None or rules is None:
        return

    @functools.wraps(callback)
    def checked(**arguments: Any) -> Any:
        enforce(*rules)
        return callback(**arguments)

    command.callback = checked
