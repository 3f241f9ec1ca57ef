"""Creates the znodes of an exported file."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from corral.client.operations.encoding import Encoder
from corral.jute.owner import OwnerKind
from corral.subtrees.copying import HIDDEN, REFUSE, Place, delete_extra, hides_passwords, ignore, prepare_target
from corral.subtrees.errors import SubtreeError
from corral.subtrees.files import opened
from corral.subtrees.lines import TURN, read_entries, read_header
from corral.subtrees.paths import join, relative_to
from corral.subtrees.reading import Entry
from corral.subtrees.writing import Outcome, Tally, Writer

if TYPE_CHECKING:
    import os
    from collections.abc import AsyncIterator, Callable
    from typing import BinaryIO

    from corral.client import Client
    from corral.subtrees.copying import Policy

_HEADER_BYTES: Final = 8


async def import_file(
    client: Client,
    file: str | os.PathLike[str],
    path: str | None = None,
    policy: Policy = REFUSE,
    tally: Tally | None = None,
    on_outcome: Callable[[Outcome, str], None] = ignore,
    *,
    incomplete: bool = False,
    plain: bool = False,
) -> Tally:
    """Create the znodes of an exported file. Returns the tally.

    Every line is checked before the first znode is written. Ephemeral znodes are left out. After an interruption,
    import the file again with MERGE or OVERWRITE.

    Args:
        client: where to write.
        file: the name of the file; ``-`` is standard input.
        path: the new path of the subtree's root; None: the old one.
        policy: what happens to existing znodes, and more.
        tally: counts the work; useful after an exception.
        on_outcome: called with the outcome and the path of each znode.
        incomplete: accept a file that was cut short or edited.
        plain: create containers and TTL znodes as persistent ones.

    Raises:
        SubtreeError: a line is wrong, and nothing has been written; the message names the line. Or a znode cannot be
            written.
        NodeExistsError: the root exists, and ``policy`` refuses that; nothing has been written.
        KeeperError: the service refuses a request.
    """
    tally = tally if tally is not None else Tally()
    name = str(file)
    with opened(file) as lines:
        header = read_header(lines, name)
        start = lines.tell()
        to = path or header.root

        def moved(entry: Entry) -> Entry:
            """The entry to write for an entry of the file."""
            acl = entry.acl if policy.acl is None else policy.acl
            moved_path = join(to, relative_to(header.root, entry.path))
            return Entry(moved_path, entry.data, acl) if plain else entry._replace(path=moved_path, acl=acl)

        await _check(lines, name, header.root, client, moved, incomplete=incomplete)
        target = Place(client, to)
        await prepare_target(target, policy)
        until_zxid = client.last_zxid
        written: set[str] = set()

        async def entries() -> AsyncIterator[Entry]:
            lines.seek(start)
            for _, entry in read_entries(lines, name, header.root, incomplete=incomplete):
                if entry.kind is OwnerKind.EPHEMERAL:
                    tally.ephemerals.append(entry.path)
                else:
                    yield moved(entry)

        def take_outcome(entry: Entry, outcome: Outcome) -> None:
            if policy.delete:
                written.add(entry.path)
            on_outcome(outcome, entry.path)

        await Writer(client, policy.existing, tally, dry_run=policy.dry_run, on_outcome=take_outcome).write(entries())
        if policy.delete:
            await delete_extra(target, written, until_zxid, tally, on_outcome, dry_run=policy.dry_run)
    return tally


async def _check(
    file: BinaryIO, name: str, root: str, client: Client, moved: Callable[[Entry], Entry], *, incomplete: bool
) -> None:
    """Check every line, and whether the service would accept its znode."""
    encoder = Encoder(client.settings.chroot)
    number = 1
    for number, entry in read_entries(file, name, root, incomplete=incomplete):
        wanted = moved(entry)
        if number == 2 and entry.path != root:
            raise SubtreeError(f"{name}, line 2: {entry.path} is not the root {root}, with which an export begins")
        if entry.path == root and entry.kind is OwnerKind.EPHEMERAL:
            raise SubtreeError(f"{name}, line {number}: the root is ephemeral: it belonged to a session")
        if hides_passwords(wanted.acl):
            raise SubtreeError(f"{name}, line {number}: when this was exported, {HIDDEN}: give another ACL (--acl)")
        try:
            _, body = encoder.create(
                wanted.path,
                wanted.data,
                acl=wanted.acl,
                container=wanted.kind is OwnerKind.CONTAINER,
                ttl=wanted.ttl,
            )
        except (ValueError, TypeError) as error:
            raise SubtreeError(f"{name}, line {number}: {error}") from None
        if len(body) + _HEADER_BYTES > client.settings.max_request_bytes:
            raise SubtreeError(
                f"{name}, line {number}: a request of {len(body) + _HEADER_BYTES} bytes; "
                f"the service takes {client.settings.max_request_bytes} (jute.maxbuffer)"
            )
        if number % TURN == 0:
            await asyncio.sleep(0)
    if number == 1:
        raise SubtreeError(f"{name}: no znode in it")
