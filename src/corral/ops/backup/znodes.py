"""Saves the znodes of a coordination service, and writes them again."""

from __future__ import annotations

import asyncio
import gzip
import io
import json
import zlib
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from corral import client
from corral.client.operations.encoding import Encoder
from corral.jute.owner import OwnerKind
from corral.ops.backup.archive import ZNODES, BackupError
from corral.ops.backup.quotas import read_limits, restore_limits
from corral.ops.backup.sequences import advance_counter, counter_of, next_numbers
from corral.subtrees.copying import Policy, hides_passwords
from corral.subtrees.errors import SubtreeError
from corral.subtrees.lines import encode, ended_line, header_line, node_line, read_entries, read_header
from corral.subtrees.paths import is_within, parent_of
from corral.subtrees.reading import Entry, Node
from corral.subtrees.writing import Existing, Outcome, Tally, Writer, is_same_acl
from corral.system import timeouts
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Container, Iterable, Mapping, Sequence
    from pathlib import Path

    from corral.system.clock import Clock

T = TypeVar("T")

_SESSION_S: Final = 30.0
_REQUESTS_AT_ONCE: Final = 1000
_ROUNDS: Final = 10
"""How often to choose a later moment because a znode was deleted before its ACL was read."""
_HEADER_BYTES: Final = 8
_UNKNOWN_HASH: Final = "unknown"
"""In place of a hidden password hash. No password has it, so the entry grants nothing."""
_RESERVED: Final = "/zookeeper"
_OF_SERVERS: Final = (f"{_RESERVED}/config", f"{_RESERVED}/quota")
_BROKER_IDS: Final = "/brokers/ids"
_CLUSTER_ID: Final = "/cluster/id"
_OF_BROKERS: Final = (
    "admin",
    "brokers",
    "cluster",
    "config/brokers",
    "config/changes",
    "config/topics",
    "consumers",
    "controller",
    "controller_epoch",
    "feature",
    "isr_change_notification",
    "kafka-acl-changes",
    "kafka-acl-extended-changes",
    "latest_producer_id_block",
    "log_dir_event_notification",
)
"""What brokers write themselves. Below the znode that zookeeper.connect names."""


class Service(NamedTuple):
    """A coordination service. ``properties`` has the settings of a Java client for TLS and authentication."""

    address: str
    properties: Path | None = None

    def run(self, work: Callable[[client.Client], Awaitable[T]]) -> T:
        """Do something in a session. Raises BackupError."""

        async def in_session() -> T:
            async with client.connect(
                self.address,
                session_timeout=_SESSION_S,
                connect_timeout=timeouts.connect_s(),
                properties=self.properties,
            ) as zookeeper:
                return await work(zookeeper)

        try:
            return asyncio.run(in_session())
        except (client.KeeperError, SubtreeError, ConfigError, OSError, ValueError) as error:
            raise BackupError(f"the coordination service at {self.address}: {error}") from None


async def _ask_all(ask: Callable[[str], Awaitable[T]], paths: Sequence[str]) -> tuple[dict[str, T], list[str]]:
    """The results for the znodes that exist, and the paths for which this client lacks the permission."""
    results: dict[str, T] = {}
    forbidden = []
    for start in range(0, len(paths), _REQUESTS_AT_ONCE):
        window = paths[start : start + _REQUESTS_AT_ONCE]
        for path, result in zip(window, await asyncio.gather(*map(ask, window), return_exceptions=True), strict=True):
            if isinstance(result, client.NoAuthError):
                forbidden.append(path)
            elif not isinstance(result, BaseException):
                results[path] = result
            elif not isinstance(result, client.NoNodeError):
                raise result
    return results, forbidden


def save_znodes(service: Service, clock: Clock) -> tuple[bytes, int]:
    """All znodes at one moment, while clients go on writing. Returns the file and their number. Raises BackupError."""
    return service.run(lambda zookeeper: _save(zookeeper, clock))


async def _save(zookeeper: client.Client, clock: Clock) -> tuple[bytes, int]:
    # Below a chroot, this name belongs to an application.
    reserved = None if zookeeper.settings.chroot else _RESERVED
    acls: dict[tuple[str, int], Sequence[client.Acl]] = {}
    """By path and czxid."""
    parents = set()
    async with zookeeper.cache("/") as cache:
        for number in range(_ROUNDS):
            # Later rounds must be short, or more new znodes vanish before their ACLs are read.
            await cache.sync(verify=number == 0)
            # Changes reach the cache in the order of their transactions, so this is the tree of one moment.
            tree = cache.snapshot()
            znodes = {path: tree[path] for path in (_without_servers(tree) if reserved else tree)}
            zxid = zookeeper.last_zxid
            results, _ = await _ask_all(
                zookeeper.get_acl, [path for path in znodes if (path, znodes[path].stat.czxid) not in acls]
            )
            acls |= {(path, result.stat.czxid): result.acl for path, result in results.items()}
            parents |= {path for path, result in results.items() if result.stat.num_children}
            vanished = [
                path
                for path, znode in znodes.items()
                if (path, znode.stat.czxid) not in acls and znode.stat.kind is not OwnerKind.EPHEMERAL
            ]
            if not vanished:
                break
    if "/" not in znodes:
        raise BackupError("the top znode does not exist, or this client may not read it; see --client-configuration")
    if reserved in tree:
        # Even if it is not saved: all znodes of clients in it may be unreadable.
        parents.add(_RESERVED)
    unreadable = await _find_unreadable(
        zookeeper, sorted(parents), {*znodes, *((reserved, *_OF_SERVERS) if reserved else ())}
    )
    quotas, closed = await read_limits(zookeeper) if reserved else ({}, [])
    saved: dict[str, Sequence[client.Acl]] = {}
    for path in sorted(znodes, key=_by_depth):
        # A znode that was deleted right after the moment gets its parent's ACL, rather than an open one.
        saved[path] = acls.get((path, znodes[path].stat.czxid)) or saved[parent_of(path)]
    lines = [
        header_line("/", zxid, datetime.fromtimestamp(clock.wall_s(), UTC))
        | {"unreadable": unreadable + closed, "quotas": quotas if reserved else None},
        *(node_line(Node(path, znodes[path].stat, znodes[path].data, acl)) for path, acl in saved.items()),
        ended_line(len(saved)),
    ]
    return gzip.compress("".join(f"{encode(line)}\n" for line in lines).encode(), 6, mtime=0), len(saved)


def _without_servers(paths: Iterable[str]) -> list[str]:
    """Leaves out what servers write themselves. Clients can create other znodes beside those."""
    kept = [path for path in paths if not any(is_within(own, path) for own in _OF_SERVERS)]
    is_used = any(path.startswith(f"{_RESERVED}/") for path in kept)
    return [path for path in kept if is_used or path != _RESERVED]


async def _find_unreadable(zookeeper: client.Client, parents: Sequence[str], known: Collection[str]) -> list[str]:
    """The children that the cache has left out because this client may not read them."""
    children, closed = await _ask_all(zookeeper.get_children, parents)
    paths = (f"{parent.rstrip('/')}/{name}" for parent, names in children.items() for name in names)
    _, forbidden = await _ask_all(zookeeper.get, [path for path in paths if path not in known])
    return sorted(closed + forbidden)


def _by_depth(path: str) -> tuple[int, str]:
    """Parents before children."""
    return path.rstrip("/").count("/"), path


class SavedZnodes:
    """The znodes of a backup. The check of a backup and the restore both read them with this."""

    def __init__(self, content: bytes) -> None:
        """Raises BackupError if the file is damaged."""
        try:
            file = io.BytesIO(gzip.decompress(content))
            root = read_header(file, ZNODES).root
            self._entries = [entry for _, entry in read_entries(file, ZNODES, root)]
        except (OSError, EOFError, zlib.error, SubtreeError) as error:
            raise BackupError(f"{ZNODES} is damaged: {error}") from None
        file.seek(0)
        header: dict[str, Any] = json.loads(file.readline())
        self._unreadable: list[str] = header.get("unreadable", [])
        self._quotas: dict[str, str] | None = header.get("quotas")
        """The limits of each subtree. None: not known, as in a backup below a chroot or of an earlier version."""
        stats = ((line["path"], line["stat"]) for line in map(json.loads, file) if "stat" in line)
        self._counters = {
            path: counter_of(stat["cversion"], stat["num_children"]) for path, stat in stats if stat["num_children"]
        }

    def missing(self, *, has_acl: bool = False) -> list[str]:
        """A message for each znode that is not saved completely. ``has_acl``: the user replaces incomplete ACLs."""
        hidden = [
            entry.path
            for entry in self._entries
            if not has_acl and entry.kind is not OwnerKind.EPHEMERAL and hides_passwords(entry.acl)
        ]
        return [
            *(f"the znode {path} and its subtree: the backup's client may not read it" for path in self._unreadable),
            *(
                f"the password hashes in the ACL of {path}: the backup's client lacks the permission ADMIN, so a"
                " restore locks these users out unless --acl gives another ACL"
                for path in hidden
            ),
        ]

    def warnings(self) -> list[str]:
        """What no client can save, whether the service had it or not."""
        kinds = "containers and TTL znodes become persistent, because no server tells a client which they are"
        return [kinds, *(["the backup has no quotas: set them again"] if self._quotas is None else [])]

    def restore(
        self,
        service: Service,
        acl: Sequence[client.Acl],
        clusters: Collection[str | None],
        *,
        overwrite: bool,
        dry_run: bool,
    ) -> tuple[Tally, list[str]]:
        """Create the znodes. Also returns those that exist and differ: they stay, unless ``overwrite``.

        ``acl`` replaces ACLs with hidden password hashes. ``clusters`` has the id of the cluster whose topics are
        saved, if any: what its brokers write when those are created again is left out. Raises BackupError.
        """
        tally = Tally()
        entries = []
        for entry in _without_brokers(self._entries, clusters) if clusters else self._entries:
            if entry.kind is OwnerKind.EPHEMERAL:
                tally.ephemerals.append(entry.path)
            else:
                entries.append(entry._replace(acl=acl or _locked(entry.acl)) if hides_passwords(entry.acl) else entry)
        policy = Policy(existing=Existing.OVERWRITE if overwrite else Existing.MERGE, dry_run=dry_run)
        numbers = next_numbers((entry.path for entry in entries), self._counters)
        kept = service.run(lambda zookeeper: _restore(zookeeper, entries, numbers, policy, tally))
        if (quotas := self._quotas) and not dry_run:
            # After the znodes, which may exceed a hard limit that was set later.
            tally.complaints += service.run(lambda zookeeper: restore_limits(zookeeper, quotas, overwrite=overwrite))
        return tally, kept


def _locked(acl: Sequence[client.Acl]) -> list[client.Acl]:
    return [
        entry._replace(id=entry.id.removesuffix("x") + _UNKNOWN_HASH) if hides_passwords([entry]) else entry
        for entry in acl
    ]


def _without_brokers(entries: Sequence[Entry], clusters: Collection[str | None]) -> list[Entry]:
    roots = {entry.path.removesuffix(_BROKER_IDS) for entry in entries if entry.path.endswith(_BROKER_IDS)}
    for entry in entries if None not in clusters else ():
        # Several clusters may share a service. Nothing else in the backup describes the other ones.
        with suppress(ValueError, TypeError, KeyError):
            if entry.path.endswith(_CLUSTER_ID) and json.loads(entry.data)["id"] not in clusters:
                roots.discard(entry.path.removesuffix(_CLUSTER_ID))
    excluded = [f"{root}/{name}" for root in roots for name in _OF_BROKERS]
    return [entry for entry in entries if not any(is_within(path, entry.path) for path in excluded)]


async def _restore(
    zookeeper: client.Client, entries: Sequence[Entry], numbers: Mapping[str, int], policy: Policy, tally: Tally
) -> list[str]:
    """Returns the paths that were kept."""
    drafts = await _drafts(zookeeper, entries, numbers, is_overwriting=policy.existing is Existing.OVERWRITE)
    # The writer reads a znode before it decides, which the ACL of an earlier restore may forbid.
    _, closed = await _ask_all(zookeeper.get_acl, [entry.path for entry in entries])
    if closed and policy.existing is Existing.OVERWRITE:
        raise BackupError(f"this client may not overwrite {', '.join(closed[:10])}; see --client-configuration")
    tally.counts[Outcome.KEPT] += len(closed)
    skipped = set(closed)

    async def to_write() -> AsyncIterator[Entry]:
        for entry in entries:
            if entry.path not in skipped:
                yield drafts.get(entry.path, entry)

    kept = list(closed)

    def note(entry: Entry, outcome: Outcome) -> None:
        if outcome is Outcome.KEPT:
            kept.append(entry.path)

    try:
        await Writer(zookeeper, policy.existing, tally, dry_run=policy.dry_run, on_outcome=note).write(to_write())
    except client.NoNodeError:
        if await zookeeper.exists("/") is None:
            raise BackupError(f"the parent of {zookeeper.settings.chroot} does not exist: create it first") from None
        raise
    if policy.dry_run:
        return kept
    # While the drafts still let this client create children.
    for parent, number in numbers.items():
        if problem := await advance_counter(zookeeper, parent, number):
            tally.complaints.append(problem)
    for entry in reversed(entries):
        if entry.path in drafts:
            if drafts[entry.path].data != entry.data:
                await zookeeper.set(entry.path, entry.data)
            if not is_same_acl(drafts[entry.path].acl, entry.acl):
                await zookeeper.set_acl(entry.path, entry.acl)
    return kept


async def _drafts(
    zookeeper: client.Client, entries: Sequence[Entry], numbered: Container[str], *, is_overwriting: bool
) -> Mapping[str, Entry]:
    """First forms of the znodes that one create request cannot restore. Their data and ACL are set at the end.

    The ACL of a parent may forbid this client to create its children, or to delete those that advance the counter of a
    ``numbered`` one. And data that fitted into a setData request may not fit into a create request, which also has the
    ACL.
    """
    encoder = Encoder(zookeeper.settings.chroot)
    parents = {parent_of(entry.path) for entry in entries if entry.path != "/"}
    large = {
        entry.path
        for entry in entries
        if len(encoder.create(entry.path, entry.data, acl=entry.acl)[1]) + _HEADER_BYTES
        > zookeeper.settings.max_request_bytes
    }

    def may_fill(entry: Entry, identities: Collection[client.Identity] = ()) -> bool:
        return all(_allows(entry.acl, each, identities) for each in ("cd" if entry.path in numbered else "c"))

    locked = [entry for entry in entries if entry.path in large or (entry.path in parents and not may_fill(entry))]
    identities = await _identities(zookeeper) if locked else []
    own = _own_access(identities)
    present, closed = await _ask_all(zookeeper.get_acl, [entry.path for entry in locked])
    drafts = {}
    for entry in locked:
        if entry.path in closed or (entry.path not in large and (not own or may_fill(entry, identities))):
            continue
        draft = entry._replace(data=b"" if entry.path in large else entry.data, acl=[*entry.acl, *own])
        there = present.get(entry.path)
        # A znode that exists needs none, unless it gets another ACL or is the draft of an interrupted restore.
        if there is None or (
            not is_same_acl(there.acl, entry.acl) and (is_overwriting or is_same_acl(there.acl, draft.acl))
        ):
            drafts[entry.path] = draft
    return drafts


async def _identities(zookeeper: client.Client) -> Sequence[client.Identity]:
    try:
        return await zookeeper.who_am_i()
    except client.KeeperError:  # Before ZooKeeper 3.7.
        return []


def _allows(acl: Sequence[client.Acl], permission: str, identities: Collection[client.Identity]) -> bool:
    """Whether an ACL gives a client a permission."""
    return any(
        entry.scheme == "world"
        or (entry.scheme, entry.id.partition(":")[0] if entry.scheme == "digest" else entry.id) in identities
        for entry in acl
        if permission in entry.permissions and not entry.id.endswith(f":{_UNKNOWN_HASH}")
    )


def _own_access(identities: Collection[client.Identity]) -> list[client.Acl]:
    """An ACL entry that gives all permissions to this client, and that reads back as written; none if there is none."""
    for scheme in ("sasl", "x509", "ip"):
        for identity in identities:
            # Older servers take no IPv6 address in an ACL.
            if identity.scheme == scheme and not (scheme == "ip" and ":" in identity.user):
                return [client.Acl(scheme, identity.user)]
    return []
