"""Checks at the end of a simulation: the answers that clients got, and the data of the members."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import corral
from corral.client.results import Stat
from corral.client.watches import EventKind
from corral.jute.paths import CONFIG
from corral.simulation.zookeeper.invariants import Invariant
from corral.simulation.zookeeper.model import RESERVED
from corral.simulation.zookeeper.workload import MEMBERS
from corral.zookeeper.tree.znode import STAT, STAT_SIZE

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.member import Member
    from corral.simulation.zookeeper.model import Model, State
    from corral.simulation.zookeeper.workload import Read, Testimony, Write
    from corral.zookeeper.tree.datatree import DataTree

_END: Final = 1 << 63
"""Later than every zxid."""


def check_history(model: Model, testimony: Testimony, broke: Broke) -> None:
    """Compare the answers with the history. If a part of the history is unknown, nothing is checked."""
    if not model.is_whole:
        return
    for invariant, found in (
        (Invariant.ACKNOWLEDGED, _check_writes(model, testimony.writes)),
        (Invariant.REAL_TIME, _check_real_time(model, testimony.writes)),
        (Invariant.CLIENT_ORDER, _check_client_order(model, testimony.writes)),
        (Invariant.REFUSAL, _check_refusals(model, testimony.writes)),
        (Invariant.READ, _check_reads(model, testimony.reads)),
        (Invariant.EPHEMERAL, _check_ephemerals(model)),
        (Invariant.WATCH, (each for diary in testimony.diaries for each in diary.complaints(model))),
    ):
        for each in found:
            broke(invariant, each)


def _zxids_of(model: Model, write: Write) -> list[int]:
    """The zxids of the transactions that did a write. For a deletion, another client may have asked for them."""
    if write.data is not None:
        return sorted({zxid for zxid, _ in model.written.get(write.data, ())})
    (path,) = write.paths
    return [each.zxid for each in model.pasts[path].changes if each.kind is EventKind.DELETED]


def _check_writes(model: Model, writes: Iterable[Write]) -> Iterator[str]:
    """An acknowledged write was done once, as the answer says. Any other write was done at most once."""
    taken: dict[str, str] = {}
    for each in writes:
        zxids = _zxids_of(model, each)
        what = f"{each.client}'s {each.kind} of {', '.join(each.paths)} with {each.data!r}"
        if len(zxids) > 1:
            yield f"{what} was done with {zxids[0]:#x} and once more with {zxids[1]:#x}"
        elif not each.is_done:
            if zxids and each.data is not None and (each.is_answered or not each.was_sent):
                yield f"{what} was done with {zxids[0]:#x}, but its client got an error"
        elif not zxids:
            yield f"{what} was acknowledged and is lost"
        elif not each.seen < zxids[0] <= each.committed:
            yield f"{what} was done with {zxids[0]:#x}, which is not between {each.seen:#x} and {each.committed:#x}"
        elif each.data is None:
            (path,) = each.paths
            if path in taken:
                yield f"{what} was acknowledged to {taken[path]}, too"
            taken[path] = each.client
        for path, stat in zip(each.paths, each.stats, strict=False):
            if stat != model.pasts[path].at(stat.mzxid).stat:
                yield f"{what} was answered by {stat}"
            elif each.version is not None and stat.version != each.version + 1:
                yield f"{what} was to be done for version {each.version} only, and made {stat.version}"


def _check_real_time(model: Model, writes: Iterable[Write]) -> Iterator[str]:
    """A write that begins after another was acknowledged comes after it, even if it was not acknowledged itself."""
    events: list[tuple[float, bool, int, Write]] = []
    for each in writes:
        zxids = _zxids_of(model, each)
        if not zxids or (each.data is None and not each.is_done):
            continue
        events.append((each.begun_at, True, zxids[0], each))
        if each.is_done:
            events.append((each.ended_at, False, zxids[0], each))
    newest = 0
    for _, begins, zxid, each in sorted(events, key=lambda event: event[:3]):
        if not begins:
            newest = max(newest, zxid)
        elif zxid <= newest:
            yield f"{each.client}'s write {zxid:#x} began after {newest:#x} was acknowledged"


def _check_client_order(model: Model, writes: Iterable[Write]) -> Iterator[str]:
    """The writes of a session are done in the order of the requests, even those without an answer."""
    newest: dict[int, int] = {}
    for each in writes:
        zxids = _zxids_of(model, each)
        if not zxids or not each.session or (each.data is None and not each.is_done):
            continue
        if zxids[0] <= newest.get(each.session, 0):
            yield f"{each.client}'s write {zxids[0]:#x} was asked for after {newest[each.session]:#x}"
        newest[each.session] = max(zxids[0], newest.get(each.session, 0))


def _check_refusals(model: Model, writes: Iterable[Write]) -> Iterator[str]:
    """The reason of each refusal was true."""
    for each in writes:
        if each.error is None:
            continue
        states = [state for path in each.paths for state in model.pasts[path].between(each.seen, each.committed)]
        if not any(_explains(state, each) for state in states):
            yield f"{each.client} could not {each.kind} {', '.join(each.paths)} (version {each.version}): {each.error}"


def _explains(state: State, write: Write) -> bool:
    error = write.error.__cause__ if isinstance(write.error, corral.TransactionError) else write.error
    match error:
        case corral.NoNodeError():
            return state.stat is None or write.kind == "create"
        case corral.NodeExistsError():
            return state.stat is not None
        case corral.BadVersionError():
            return state.stat is not None and state.stat.version != write.version
        case _:
            return False


def _check_reads(model: Model, reads: Iterable[Read]) -> Iterator[str]:
    """A read shows a state that was committed, and that is not older than what the reader had seen."""
    for each in reads:
        if not each.is_answered:
            continue
        if 0 < each.as_of < each.seen:
            yield (
                f"{each.client} must not miss {each.seen:#x} and read {each.path} from a server that was at"
                f" {each.as_of:#x}, at {each.ended_at:.6f}"
            )
        past = model.pasts[each.path]
        who = f"{each.client} had seen {each.seen:#x}"
        if each.stat is None:
            if all(state.stat is not None for state in past.between(each.seen, each.committed)):
                yield f"{who} and did not find {each.path} at {each.ended_at:.6f}"
            continue
        state, since, up_to = model.state_of(each.path, each.stat)
        if state is None or state.stat != each.stat or (each.data is not None and state.data != each.data):
            yield f"{each.client} read {each.stat} and {each.data!r} from {each.path}, which never was so"
        elif each.names is not None and each.names != past.names_at(since):
            yield f"{each.client} found {sorted(each.names)} in {each.path}, which never was so"
        elif up_to < each.seen:
            yield f"{who} and read {each.path} as of {since:#x} to {up_to:#x}, which is older, at {each.ended_at:.6f}"
        elif since > each.committed:
            yield f"{each.client} read {each.path} as of {since:#x}, when {each.committed:#x} was committed"


def _check_ephemerals(model: Model) -> Iterator[str]:
    """Only the end of a session deletes its ephemeral znodes, because no client asks for that."""
    ends = set(model.ended.values())
    for each in model.pasts[MEMBERS].children:
        if each.kind is EventKind.DELETED and each.zxid not in ends:
            yield f"{each.path} is deleted with {each.zxid:#x}, which ends no session"


def content_of(member: Member) -> dict[bytes, object]:
    """A running member's znodes with their ACLs, and its sessions."""
    assert member.peer is not None
    tree = member.peer.history.tree
    # Each member writes the znode with the configuration itself.
    znodes = {path: (node.refreshed(), tree.acls.entries(node.acl)) for path, node in tree.walk() if path != CONFIG}
    return {**znodes, b"the sessions": dict(tree.sessions)}


def differences(one: Mapping[bytes, object], other: Mapping[bytes, object]) -> list[bytes]:
    """The keys whose values differ."""
    return sorted(path for path in one.keys() | other.keys() if one.get(path) != other.get(path))


def differences_from_model(tree: DataTree, model: Model, zxid: int) -> list[str]:
    """The paths at which a tree is not what the history leads to at ``zxid``."""
    expected = {path: state for path, past in model.pasts.items() if (state := past.at(zxid)).stat is not None}
    held = {path.decode() or "/": node.refreshed() for path, node in tree.walk()}
    paths = [path for path in held.keys() | expected.keys() if not path.startswith(RESERVED)]
    return sorted(path for path in paths if not _agrees(held.get(path), expected.get(path)))


def check_replicas(members: Iterable[Member], model: Model, broke: Broke) -> None:
    """All members hold the same data, and it is what the history leads to."""
    first: tuple[Member, dict[bytes, object]] | None = None
    for member in members:
        assert member.peer is not None
        tree = member.peer.history.tree
        held = content_of(member) | {CONFIG: tree.nodes[CONFIG].refreshed()}
        first = first or (member, held)
        if differing := differences(held, first[1]):
            broke(Invariant.REPLICAS, f"{member!r} and {first[0]!r} differ in {differing[:3]}")
        if not model.is_whole:
            continue
        wrong = differences_from_model(tree, model, _END)
        if wrong or tree.sessions != model.sessions:
            broke(Invariant.REPLICAS, f"{member!r} holds what the history does not lead to: {wrong[:3]}")
        kept = {session: {path.decode() for path in paths} for session, paths in tree.ephemerals.items() if paths}
        if kept != {session: set(paths) for session, paths in model.ephemerals.items() if paths}:
            broke(Invariant.REPLICAS, f"{member!r} counts other ephemeral znodes than there are: {kept}")


def _agrees(body: bytes | None, state: State | None) -> bool:
    if body is None or state is None:
        return body is None and state is None
    return Stat(*STAT.unpack(body[-STAT_SIZE:])) == state.stat and body[4:-STAT_SIZE] == state.data
