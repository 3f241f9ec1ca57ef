"""Finds the ``corral`` commands that messages recommend, and runs them as a user who pastes them."""

from __future__ import annotations

import ast
import functools
import re
import shlex
from typing import TYPE_CHECKING

import click
from click.testing import CliRunner

from corral.cli.advice import COMMAND
from corral.cli.main import corral
from tests.support.cli.followed import FOLLOWED, VALUE
from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = REPOSITORY / "src" / "corral"
_OWN_GROUPS = {"mysql": "replicator", "replicator": "replicator", "move": "move", "timeline": "timeline"}
"""By folder. Its messages may name a command of this group briefly, as in `task skip`."""
_PLACEHOLDER = re.compile(r"[A-Z][A-Z_:.=]+")


def _texts(node: ast.AST) -> Iterator[str]:
    """All strings but docstrings."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(
            part.value if isinstance(part, ast.Constant) else "corral" if "own_command" in ast.dump(part) else VALUE
            for part in node.values
        )
        for part in node.values:
            if isinstance(part, ast.FormattedValue):
                yield from _texts(part.value)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield re.sub(r"%[sdr]", VALUE, node.value)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from _texts(child)


def in_text(text: str) -> list[str]:
    """The commands, without the word ``corral``."""
    return [line.removeprefix("corral ").strip() for line in COMMAND.findall(text)]


def in_code(code: str, suffix: str = ".py") -> list[str]:
    """The commands in the strings of a module, or of a file of the console."""
    if not re.search(r"corral(?<!``corral)(?! import)(?: |[\"']\n)|own_command\(", code):
        return []
    texts = _texts(ast.parse(code)) if suffix == ".py" else re.split('["<]', re.sub(r"(?m)^\s*//.*", "", code))
    # Single quotes must not hide a command.
    return [line for text in texts for line in in_text(re.sub(r"'(corral [^']*)'?", r"`\1`", text))]


@functools.cache
def _subcommands(group: str = "") -> str:
    context = click.Context(corral)
    return "|".join((corral.get_command(context, group) if group else corral).list_commands(context))


@functools.cache
def in_file(name: str) -> list[str]:
    code, suffix = (SOURCE / name).read_text("utf-8"), (SOURCE / name).suffix
    if suffix == ".py":
        if group := _OWN_GROUPS.get(name.removeprefix("cli/").split("/")[0]):
            code = re.sub(rf"`(?<![`:]`)(?=(?:{_subcommands(group)})[ `])", f"`corral {group} ", code)
        code = re.sub(rf"`(?<![`:]`)(?=(?:{_subcommands()}) [a-z-])", "`corral ", code)
    return in_code(code, suffix)


def in_source() -> list[tuple[str, str]]:
    """The file and the command of each message."""
    names = (str(path.relative_to(SOURCE)) for path in SOURCE.rglob("*") if path.suffix in (".py", ".js", ".html"))
    return [(name, line) for name in sorted(names) for line in in_file(name)]


def message_of(file: str, start: str, *values: object) -> str:
    """The command that a file recommends, with values for what its code fills in. For costly states."""
    (line,) = {line for line in in_file(file) if line.startswith(start)}
    assert line.count(VALUE) == len(values), line
    return "corral " + line.format(*(shlex.quote(str(value)) for value in values))


def follow(message: object, start: str, *values: object, add: str = "", typed: str = "", status: int | None = 0) -> str:
    """Run the first command of a message that begins with ``start`` in this process, and return its output.

    Args:
        values: for its placeholders in capitals, in their order. A list stands for several words.
        add: the arguments of a command that is only named, or options that a test needs, such as a free port.
        typed: its standard input.
        status: its exit status. None accepts any.
    """
    line = next((line for line in in_text(str(message)) if line.startswith(start)), None)
    assert line is not None, f"no `corral {start}` in: {message}"
    left, words = list(values), []
    for word in shlex.split(line):
        value = left.pop(0) if _PLACEHOLDER.fullmatch(word) else word
        words += map(str, value if isinstance(value, list) else [value])
    assert not left, f"`corral {line}` has no placeholder for {left}"
    result = CliRunner().invoke(corral, [*words, *shlex.split(add)], typed, catch_exceptions=False)
    assert status in (None, result.exit_code), f"corral {shlex.join(words)}\n{result.output}"
    FOLLOWED.append(line)
    return result.output
