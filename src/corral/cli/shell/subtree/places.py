"""The places that operands name: paths in the shell's own service or in another one."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final

from corral.cli.progress import progress
from corral.cli.shell.arguments import Option
from corral.cli.shell.errors import CommandError
from corral.cli.shell.operands import check_path
from corral.client import ClientClosedError, ConnectionLoss, KeeperError
from corral.client.errors import ReplyTooLargeError, RequestTooLargeError
from corral.client.session.addresses import parse_hosts
from corral.subtrees.copying import Place
from corral.subtrees.errors import SubtreeError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from corral.cli.shell.arguments import Arguments
    from corral.cli.shell.shell import Shell
    from corral.client import Client

AUTH: Final = Option("auth", "authenticate at another service", value="scheme:credential", long="auth")


def typed_place(text: str) -> tuple[str, str]:
    """The connect string (``""`` for the shell's own service) and the path of an operand. Raises CommandError."""
    if text.startswith("/"):
        return "", check_path(text)
    if "/" not in text:
        raise CommandError(f"{text} is neither a path nor host:port/path")
    try:
        addresses, path = parse_hosts(text)
    except ValueError as error:
        raise CommandError(str(error)) from None
    return ",".join(map(str, addresses)), check_path(path or "/")


@asynccontextmanager
async def opened_place(shell: Shell, text: str, arguments: Arguments) -> AsyncIterator[Place]:
    """The place that an operand names. For another service, a client is opened and closed.

    Raises CommandError if the operand is not valid, or no server answers.
    """
    hosts, path = typed_place(text)
    credential = arguments.value(AUTH.name)
    if credential is not None and ":" not in credential:
        raise CommandError(f"{credential} does not have the form scheme:credential")
    if not hosts:
        yield Place(shell.client, path)
        return
    try:
        client = await shell.open(hosts).start()
    except ConnectionLoss as error:
        raise CommandError(str(error)) from None
    try:
        if credential is not None:
            scheme, _, proof = credential.partition(":")
            await client.add_auth(scheme, proof)
        yield Place(client, path)
    finally:
        await client.close()


@contextmanager
def command_errors(status: int = 1) -> Iterator[None]:
    """Convert exceptions to CommandErrors with ``status``.

    The shell's own sentences name the first operand. Here the error may be about any znode.
    """
    try:
        yield
    except (SubtreeError, KeeperError, ClientClosedError, RequestTooLargeError, ReplyTooLargeError) as error:
        raise CommandError(str(error), status) from error
    except BrokenPipeError:
        # The shell ends without an error when the reader of its output has ended.
        raise
    except OSError as error:
        raise CommandError(f"{error.filename or 'output'}: {error.strerror or error}", status) from error


def shown(
    shell: Shell, doing: str, total: int | None = None, *, prints: bool = False
) -> AbstractContextManager[Callable[[int], None]]:
    """A progress bar. With ``prints``, it is shown only if the results do not go to the terminal."""
    return progress(doing, total, is_alone=not prints, is_hidden=shell.output.as_json)


@asynccontextmanager
async def counted(
    shell: Shell, doing: str, client: Client, path: str, *, steps: int = 1, prints: bool = False
) -> AsyncIterator[Callable[[int], None]]:
    """A progress bar for a subtree, with ``steps`` steps for each znode. The znodes are counted first if the bar is
    shown."""
    total: int | None = None
    if sys.stderr.isatty():
        try:
            total = steps * (await client.count_descendants(path) + 1)
        except KeeperError:
            # Servers before 3.6 cannot count. Any other error will occur again in the command itself.
            total = None
    with shown(shell, doing, total, prints=prints) as advance:
        yield advance
