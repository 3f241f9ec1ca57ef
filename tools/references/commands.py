"""The reference of commands, from click's declarations."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click
from tools.references.markdown import paragraph, table

from corral.cli.main import SECTIONS, corral


def page() -> Iterator[str]:
    yield "# Commands"
    yield "`corral COMMAND --help` prints the same. The shell has [its own page](../zookeeper/shell.md)."
    summaries = {name: command.summary for section in SECTIONS.values() for name, command in section.items()}
    yield table(("Command", "Purpose"), ((f"[{name}](#corral-{name})", text) for name, text in summaries.items()))
    root = click.Context(corral, info_name="corral")
    for name in summaries:
        yield from _command(root, name, "##")


def _command(parent: click.Context, name: str, level: str) -> Iterator[str]:
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    if command is None or command.hidden:
        return
    context = click.Context(command, parent, name)
    yield f"{level} {context.command_path}"
    arguments = [part for parameter in command.params for part in parameter.get_usage_pieces(context)]
    if arguments:
        yield f"Arguments: `{' '.join(arguments)}`"
    for block in inspect.cleandoc(command.help or "").partition("\f")[0].split("\n\n"):
        # Click prints a block that begins with \b as it is.
        yield f"```text{block[1:]}\n```" if block.startswith("\b") else paragraph(block)
    options = [
        record
        for parameter in command.params
        if isinstance(parameter, click.Option) and (record := parameter.get_help_record(context))
    ]
    if options:
        yield table(("Option", "Meaning"), ((f"`{spelling}`", meaning) for spelling, meaning in options))
    if isinstance(command, click.Group):
        for subcommand in command.list_commands(context):
            yield from _command(context, subcommand, "###")
