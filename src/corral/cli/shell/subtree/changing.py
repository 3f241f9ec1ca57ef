"""The commands ``cp``, ``mv``, ``export`` and ``import``."""

from __future__ import annotations

from contextlib import AsyncExitStack, aclosing, contextmanager
from typing import TYPE_CHECKING, Final, TypeAlias

from corral.cli.shell.arguments import DRY_RUN, Option
from corral.cli.shell.errors import CommandError
from corral.cli.shell.operands import check_path, parse_acl
from corral.cli.shell.shell import Command
from corral.cli.shell.subtree.places import AUTH, command_errors, counted, opened_place, shown, typed_place
from corral.subtrees.copying import HIDDEN, Policy, copy, move
from corral.subtrees.exporting import export_file, export_subtree
from corral.subtrees.files import STANDARD
from corral.subtrees.importing import import_file
from corral.subtrees.lines import encode
from corral.subtrees.writing import Existing, Outcome, Tally

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from corral.cli.shell.arguments import Arguments
    from corral.cli.shell.shell import Shell
    from corral.subtrees.copying import Place

_COMPLAINTS_MAX: Final = 20
_VERBS: Final = {
    Outcome.CREATED: "create",
    Outcome.OVERWRITTEN: "overwrite",
    Outcome.UNCHANGED: "not change",
    Outcome.KEPT: "keep",
    Outcome.DELETED: "delete",
}
_WRITING: Final = (
    Option("m", "add what is missing, keep what exists", long="merge"),
    Option("o", "add what is missing, replace data and ACL of what exists", long="overwrite"),
    Option("p", "create what is missing above the target", long="parents"),
    Option("a", "for all that is written, instead of the ACLs of the source", value="acl", long="acl"),
    Option("v", "name every znode", long="verbose"),
)
_DELETE: Final = Option("delete", "delete what only the target has (with --overwrite)", long="delete")


def _policy(shell: Shell, arguments: Arguments) -> Policy:
    if arguments.has("m") and arguments.has("o"):
        raise CommandError("--merge and --overwrite exclude each other")
    if arguments.has("delete") and not arguments.has("o"):
        raise CommandError("--delete goes with --overwrite only")
    existing = Existing.MERGE if arguments.has("m") else Existing.OVERWRITE if arguments.has("o") else Existing.REFUSE
    acl = arguments.value("a")
    return Policy(
        existing,
        None if acl is None else parse_acl(acl),
        delete=arguments.has("delete"),
        parents=arguments.has("p"),
        dry_run=shell.is_dry(arguments),
    )


class _Report:
    """Prints the outcome of each znode, and updates the progress bar."""

    def __init__(self, shell: Shell, arguments: Arguments, policy: Policy, advance: Callable[[int], None]) -> None:
        self._shell = shell
        self._is_dry = policy.dry_run
        self._names_each = policy.dry_run or arguments.has("v")
        self._advance = advance

    def __call__(self, outcome: Outcome, path: str) -> None:
        self._advance(1)
        if self._names_each:
            text = f"would {_VERBS[outcome]} {path}" if self._is_dry else f"{outcome.value} {path}"
            self._shell.output.result({"outcome": outcome.value, "path": path, "dry_run": self._is_dry}, text)


@contextmanager
def _reported(shell: Shell, policy: Policy, tally: Tally) -> Iterator[None]:
    """Print the tally at the end, also after an error or an interruption."""
    try:
        with command_errors():
            yield
    except CommandError as error:
        text = f"{error}\ndone until then: {tally}" if tally and not policy.dry_run else str(error)
        raise CommandError(text, error.status) from error
    except BaseException:
        shell.output.error(f"interrupted; done until then: {tally}")
        raise
    output = shell.output
    if not shell.output.as_json:
        for text in _shortened([f"{path}: ephemeral, left out" for path in tally.ephemerals]):
            output.message(text)
        for text in _shortened(tally.complaints):
            output.message(text)
    output.done({"dry_run": policy.dry_run, **tally.as_object()}, f"{'dry run: ' if policy.dry_run else ''}{tally}")
    if tally.complaints:
        shell.status = 1


def _shortened(lines: list[str]) -> list[str]:
    if len(lines) <= _COMPLAINTS_MAX:
        return lines
    return [*lines[:_COMPLAINTS_MAX], f"... and {len(lines) - _COMPLAINTS_MAX} more; --json names all"]


_Work: TypeAlias = "Callable[[Place, Place, Policy, Tally, Callable[[Outcome, str], None]], Awaitable[Tally]]"


async def _cp(shell: Shell, arguments: Arguments) -> None:
    await _transfer(shell, arguments, copy, "cp")


async def _mv(shell: Shell, arguments: Arguments) -> None:
    await _transfer(shell, arguments, move, "mv")


async def _transfer(shell: Shell, arguments: Arguments, work: _Work, doing: str) -> None:
    policy = _policy(shell, arguments)
    for operand in arguments.operands:
        typed_place(operand)
    tally = Tally()
    with _reported(shell, policy, tally):
        async with AsyncExitStack() as stack:
            source = await stack.enter_async_context(opened_place(shell, arguments.operand(0), arguments))
            target = await stack.enter_async_context(opened_place(shell, arguments.operand(1), arguments))
            advance = await stack.enter_async_context(
                counted(
                    shell,
                    doing,
                    source.client,
                    source.path,
                    steps=2 if work is move else 1,
                    prints=policy.dry_run or arguments.has("v"),
                )
            )
            await work(source, target, policy, tally, _Report(shell, arguments, policy, advance))


CP: Final = Command(
    "cp",
    "[-m | -o [--delete]] [-p] [-a acl] [-v] [--dry-run] source target",
    _cp,
    "Copy a subtree so that it stands at target; either may be host:port/path of another service.",
    options=(*_WRITING, _DELETE, AUTH, DRY_RUN),
    operands=(2, 2),
    explains_options=True,
)
MV: Final = Command(
    "mv",
    "[-m | -o] [-p] [-a acl] [-v] [--dry-run] source target",
    _mv,
    "Copy a subtree, read it again, and delete from the source just what was copied.",
    options=(*_WRITING, AUTH, DRY_RUN),
    operands=(2, 2),
    explains_options=True,
)


async def _export(shell: Shell, arguments: Arguments) -> None:
    path, name = check_path(arguments.operand(0)), arguments.operand(1, STANDARD)

    def hidden(at: str) -> None:
        shell.output.error(f"{at}: {HIDDEN}: this ACL cannot be imported")
        shell.status = 1

    with command_errors():
        if name == STANDARD:
            async with (
                counted(shell, "export", shell.client, path, prints=True) as advance,
                aclosing(export_subtree(shell.client, path, hidden)) as lines,
            ):
                async for line in lines:
                    shell.output.result(line, encode(line))
                    advance(1)
            return
        async with counted(shell, "export", shell.client, path) as advance:
            count = await export_file(
                shell.client, path, name, overwrite=arguments.has("o"), on_hidden=hidden, on_znode=advance
            )
    shell.output.done({"file": name, "znodes": count}, f"{name}: {count} znodes")


EXPORT: Final = Command(
    "export",
    "[-o] path [file]",
    _export,
    "Write a subtree as JSON lines into a file, or to standard output.",
    options=(Option("o", "replace the file if it exists", long="overwrite"),),
    operands=(1, 2),
    explains_options=True,
)


async def _import(shell: Shell, arguments: Arguments) -> None:
    policy = _policy(shell, arguments)
    name = arguments.operand(0)
    path = check_path(arguments.operand(1)) if len(arguments.operands) > 1 else None
    tally = Tally()
    prints = policy.dry_run or arguments.has("v")
    with _reported(shell, policy, tally), shown(shell, "import", prints=prints) as advance:
        await import_file(
            shell.client,
            name,
            path,
            policy,
            tally,
            _Report(shell, arguments, policy, advance),
            incomplete=arguments.has("incomplete"),
            plain=arguments.has("plain"),
        )


IMPORT: Final = Command(
    "import",
    "[-m | -o [--delete]] [-p] [-a acl] [--plain] [--incomplete] [-v] [--dry-run] file [path]",
    _import,
    "Create what an export has, at its old place or at path; every line is checked first.",
    options=(
        *_WRITING,
        _DELETE,
        Option("incomplete", "take a file that was cut or edited", long="incomplete"),
        Option("plain", "containers and TTL znodes become persistent", long="plain"),
        DRY_RUN,
    ),
    operands=(1, 2),
    explains_options=True,
)

COMMANDS: Final = (CP, MV, EXPORT, IMPORT)
