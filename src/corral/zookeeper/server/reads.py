"""Operations that read, and set or remove watches (source: FinalRequestProcessor).

Each takes the request's body and returns the reply's; refusals are KeeperErrors. The table at the end is what the
connection looks them up in.
"""

from __future__ import annotations

import struct
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from corral.jute.errors import BadArgumentsError, ErrorCode, KeeperError, MarshallingError, NoNodeError, NoWatcherError
from corral.jute.keeper import (
    FEATURE_FLAGS,
    ChildFilter,
    KeeperFeature,
    KeeperOp,
    decode_features,
)
from corral.jute.leadership import LEADERSHIP
from corral.jute.ops import AddWatchMode, EventType, OpCode, Permission, WatcherType
from corral.jute.primitives import JuteError, Reader
from corral.jute.records import (
    Acl,
    ClientInfo,
    ErrorResponse,
    GetAllChildrenNumberResponse,
    GetChildrenResponse,
    Id,
    MultiHeader,
    PathRequest,
    PathTypeRequest,
    PathWatchRequest,
    SetWatches,
    SetWatches2,
    WhoAmIResponse,
)
from corral.zookeeper.server.keeper_reads import PARTS_MAX, Lists, TooMuchError, feature_flags
from corral.zookeeper.server.leadership import serve_leadership
from corral.zookeeper.server.pipeline import reply_to_sync
from corral.zookeeper.tree.acl import encode_acl
from corral.zookeeper.tree.traffic import count_bytes
from corral.zookeeper.tree.znode import LENGTH, STAT, STAT_SIZE, Znode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.zookeeper.server.connection import Connection
    from corral.zookeeper.server.context import ConnectionContext


_LISTS: Final[dict[int, int]] = {
    KeeperOp.FILTERED_LIST: 2,
    KeeperOp.LIST_WITH_STAT_AND_DATA: 4,
    KeeperOp.LIST_RECURSIVE: 4,
}
"""Keeper's lists, each with the number of bytes after its path."""
_APACHE_PARTS: Final = (OpCode.GET_DATA, OpCode.GET_CHILDREN)
_TAILS: Final = {
    op: struct.Struct(f"{_LISTS.get(op, 1)}B") for op in (*_APACHE_PARTS, OpCode.EXISTS, OpCode.GET_CHILDREN2, *_LISTS)
}
"""The operations of a multiRead, each with what follows its path."""


# Bypassed by C
def _find(context: ConnectionContext, path: bytes | None) -> Znode:
    if path is None:
        raise MarshallingError
    node = context.tree.nodes.get(path)
    if node is None and path == FEATURE_FLAGS:
        node = feature_flags(context)
    if node is None:
        raise NoNodeError
    return node


# Bypassed by C
def _readable(
    context: ConnectionContext, connection: Connection, path: bytes | None, wanted: int = Permission.READ
) -> Znode:
    node = _find(context, path)
    if node.acl != -1:
        context.access.check(context.tree.acls.entries(node.acl), wanted, connection.identities)
    return node


# Bypassed by C
def _count(context: ConnectionContext, path: bytes | None, size: int) -> None:
    """Count a read of ``size`` bytes and a Stat, if metrics are asked for."""
    reads = context.tree.reads
    if reads is not None and path is not None:
        count_bytes(reads, path, size + STAT_SIZE)


# Bypassed by C
def _path_and_watch(body: bytes) -> PathWatchRequest:
    """As ``PathWatchRequest.from_bytes``, in a third of the time, because reads are the most frequent requests."""
    try:
        length: int = LENGTH.unpack_from(body)[0]
        if length < 0:
            return PathWatchRequest.from_bytes(body)
        return PathWatchRequest(body[4 : 4 + length], body[4 + length] != 0)
    except (struct.error, IndexError):
        raise JuteError(f"a request of {len(body)} bytes is cut short") from None


# Twin in C: serve_read in native/zookeeper/reads.c
def _get_data(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = _path_and_watch(body)
    node = _readable(context, connection, request.path)
    if request.watch and request.path is not None:
        context.watches.watch_data(request.path, connection)
    if request.path == FEATURE_FLAGS:
        connection.keeper_features |= decode_features(node.data or b"")
    _count(context, request.path, node.data_length)
    return node.refreshed()


# Twin in C: serve_read in native/zookeeper/reads.c
def _exists(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = _path_and_watch(body)
    if request.path is None:
        raise MarshallingError
    if b"\0" in request.path:
        raise BadArgumentsError("a path holds no null character")
    if request.path in context.tree.nodes or (request.path == FEATURE_FLAGS and feature_flags(context)):
        node = _readable(context, connection, request.path)
        if request.watch:
            context.watches.watch_data(request.path, connection)
        _count(context, request.path, 0)
        return node.refreshed()[-STAT_SIZE:]
    if request.watch:
        context.watches.watch_data(request.path, connection)
    raise NoNodeError


# Twin in C: serve_read in native/zookeeper/reads.c
def _children(context: ConnectionContext, connection: Connection, request: PathWatchRequest) -> tuple[bytes, Znode]:
    node = _readable(context, connection, request.path)
    assert request.path is not None
    if request.watch:
        context.watches.watch_children(request.path, connection)
    names = node.child_names(0 if request.path == b"/" else len(request.path))
    _count(context, request.path, len(names) - 4 * (node.child_count + 1))
    return names, node


# Bypassed by C
def _get_children(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    names, _ = _children(context, connection, _path_and_watch(body))
    return names


# Bypassed by C
def _get_children2(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    names, node = _children(context, connection, _path_and_watch(body))
    return names + node.refreshed()[-STAT_SIZE:]


def _get_acl(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    path = PathRequest.from_bytes(body).path
    node = _readable(context, connection, path, Permission.READ | Permission.ADMIN)
    acl = context.tree.acls.entries(node.acl)
    if not context.access.permits(acl, Permission.ADMIN, connection.identities):
        acl = tuple(_masked(entry) for entry in acl)
    return encode_acl(acl) + node.refreshed()[-STAT_SIZE:]


def _masked(entry: Acl) -> Acl:
    """The id without the hash of a password, which only clients with the ADMIN permission may see."""
    if entry.id.scheme != "digest" or entry.id.id is None or ":" not in entry.id.id:
        return entry
    return Acl(entry.perms, Id("digest", entry.id.id.split(":", 1)[0] + ":x"))


def _sync(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    # No write is under way, and a single server is its own quorum.
    reply = reply_to_sync(body, by_quorum=True)
    if reply is None:
        raise MarshallingError
    return reply


def _get_ephemerals(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    prefix = PathRequest.from_bytes(body).path
    owned = context.tree.ephemerals.get(connection.session_id, {})
    everything = prefix is None or prefix.strip() in (b"", b"/")
    return GetChildrenResponse(
        [path for path in owned if everything or (prefix is not None and path.startswith(prefix))]
    ).to_bytes()


def _get_all_children_number(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    path = PathRequest.from_bytes(body).path
    node = _readable(context, connection, path)
    assert path is not None
    return GetAllChildrenNumberResponse(context.tree.descendants(path) if node.child_count else 0).to_bytes()


def _who_am_i(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    return WhoAmIResponse(
        [ClientInfo(scheme, context.authentication.user_name(scheme, name)) for scheme, name in connection.identities]
    ).to_bytes()


def _watch_key(path: bytes | None) -> bytes:
    """The key of a watch: any string can be watched, and Java prints a missing one as ``null``."""
    return b"null" if path is None else path


def _add_watch(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = PathTypeRequest.from_bytes(body)
    if request.type not in (AddWatchMode.PERSISTENT, AddWatchMode.PERSISTENT_RECURSIVE):
        raise MarshallingError
    recursive = request.type == AddWatchMode.PERSISTENT_RECURSIVE
    context.watches.watch_persistently(_watch_key(request.path), connection, recursive=recursive)
    return ErrorResponse(0).to_bytes()


def _watcher_type(code: int) -> WatcherType:
    try:
        return WatcherType(code)
    except ValueError:
        raise MarshallingError from None


def _check_watches(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = PathTypeRequest.from_bytes(body)
    if not context.watches.has(_watch_key(request.path), connection, _watcher_type(request.type)):
        raise NoWatcherError
    return b""


def _remove_watches(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = PathTypeRequest.from_bytes(body)
    if not context.watches.remove(_watch_key(request.path), connection, _watcher_type(request.type)):
        raise NoWatcherError
    return b""


def _set_watches(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    request = SetWatches.from_bytes(body)
    return _rearm(
        context,
        connection,
        SetWatches2(request.relative_zxid, request.data_watches, request.exist_watches, request.child_watches, [], []),
    )


def _set_watches2(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    return _rearm(context, connection, SetWatches2.from_bytes(body))


def _rearm(context: ConnectionContext, connection: Connection, request: SetWatches2) -> bytes:
    """Restore the watches of a client that has reconnected, and notify it of the changes that it missed."""
    nodes = context.tree.nodes
    watches = context.watches
    seen = request.relative_zxid

    def notify(event: EventType, path: bytes) -> None:
        connection.deliver(event, path, -1, None)

    for path in _given(request.data_watches):
        node = nodes.get(path)
        if node is None:
            notify(EventType.NODE_DELETED, path)
        elif STAT.unpack_from(node.body, len(node.body) - STAT_SIZE)[1] > seen:
            notify(EventType.NODE_DATA_CHANGED, path)
        else:
            watches.watch_data(path, connection)
    for path in _given(request.exist_watches):
        if path in nodes:
            notify(EventType.NODE_CREATED, path)
        else:
            watches.watch_data(path, connection)
    for path in _given(request.child_watches):
        node = nodes.get(path)
        if node is None:
            notify(EventType.NODE_DELETED, path)
        elif STAT.unpack_from(node.refreshed(), len(node.body) - STAT_SIZE)[10] > seen:
            notify(EventType.NODE_CHILDREN_CHANGED, path)
        else:
            watches.watch_children(path, connection)
    for paths, recursive in ((request.persistent_watches, False), (request.persistent_recursive_watches, True)):
        if paths is None:
            raise MarshallingError
        for each in paths:
            watches.watch_persistently(_watch_key(each), connection, recursive=recursive)
    return b""


def _given(paths: list[bytes | None] | None) -> Iterator[bytes]:
    """The paths up to a missing one: those before it take effect, although the request is refused."""
    if paths is None:
        raise MarshallingError
    for path in paths:
        if path is None:
            raise MarshallingError
        yield path


def _list(
    op: int, context: ConnectionContext, connection: Connection, body: bytes, lists: Lists | None = None
) -> bytes:
    """One of Keeper's lists. The parts of a multiRead share their ``lists``."""
    reader = Reader(body)
    path, tail = reader.read_buffer(), reader.read_struct(_TAILS[op])
    if op == KeeperOp.FILTERED_LIST and tail[1] == ChildFilter.ALL:
        return _get_children2(context, connection, body)
    node = _readable(context, connection, path)
    assert path is not None
    connection.has_listed = True
    lists = lists or Lists(context, connection)
    if op == KeeperOp.LIST_RECURSIVE:
        reply = lists.recursive(node, int.from_bytes(tail))
    else:
        watch, kind, *details = tail
        reply = lists.filtered(node, kind, (bool(details[0]), bool(details[1])) if details else None)
        if watch:
            context.watches.watch_children(path, connection)
    _count(context, path, len(reply))
    return reply


def _split_multi_read(body: bytes) -> Iterator[tuple[int, bytes]]:
    reader = Reader(body)
    while not (header := MultiHeader.decode(reader)).done:
        if header.type not in _TAILS:
            raise MarshallingError
        start = reader.position
        reader.read_buffer()
        reader.read_struct(_TAILS[header.type])
        yield header.type, body[start : reader.position]


def _multi_read(context: ConnectionContext, connection: Connection, body: bytes) -> bytes:
    """Keeper's form sets watches, and an error in it keeps the operation's type. Neither client reads the other form.

    A client gets Keeper's form if it has read the feature flags, or sends an operation that Apache does not allow here.
    """
    is_long = len(body) > context.config.limits.jute_max_buffer
    requests = list(islice(_split_multi_read(body), PARTS_MAX + 1 if is_long else None))
    if is_long and len(requests) > PARTS_MAX:
        raise TooMuchError(f"a multiRead has more than {PARTS_MAX} operations")
    as_keeper = KeeperFeature.MULTI_READ in connection.keeper_features or any(
        op not in _APACHE_PARTS for op, _ in requests
    )
    lists = Lists(context, connection)
    out = bytearray()
    for op, request in requests:
        result_type = OpCode.GET_CHILDREN2 if op == KeeperOp.FILTERED_LIST else op
        try:
            if op in _LISTS:
                result = _list(op, context, connection, request, lists)
            else:
                result = READS[op](context, connection, request if as_keeper else request[:-1] + b"\0")
        except (MarshallingError, TooMuchError):
            raise
        except KeeperError as error:
            MultiHeader(result_type if as_keeper else OpCode.ERROR, False, error.code).encode(out)
            if not as_keeper:
                ErrorResponse(error.code).encode(out)
        else:
            MultiHeader(result_type, False, ErrorCode.OK).encode(out)
            out += result
            if len(out) > lists.size_max:
                raise TooMuchError(f"the results of a multiRead take more than {lists.size_max} bytes")
    MultiHeader(-1, True, -1).encode(out)
    return bytes(out)


READS: Final[dict[int, Callable[[ConnectionContext, Connection, bytes], bytes]]] = {
    **{op: partial(_list, op) for op in _LISTS},
    OpCode.EXISTS: _exists,
    OpCode.GET_DATA: _get_data,
    OpCode.GET_ACL: _get_acl,
    OpCode.GET_CHILDREN: _get_children,
    OpCode.SYNC: _sync,
    OpCode.GET_CHILDREN2: _get_children2,
    OpCode.CHECK_WATCHES: _check_watches,
    OpCode.REMOVE_WATCHES: _remove_watches,
    OpCode.MULTI_READ: _multi_read,
    OpCode.SET_WATCHES: _set_watches,
    OpCode.SET_WATCHES2: _set_watches2,
    OpCode.GET_EPHEMERALS: _get_ephemerals,
    OpCode.GET_ALL_CHILDREN_NUMBER: _get_all_children_number,
    OpCode.ADD_WATCH: _add_watch,
    OpCode.WHO_AM_I: _who_am_i,
    LEADERSHIP: serve_leadership,
}
UNPREDICTABLE_READS: Final = frozenset(
    {OpCode.GET_ACL, OpCode.MULTI_READ, OpCode.GET_EPHEMERALS, OpCode.GET_ALL_CHILDREN_NUMBER, OpCode.WHO_AM_I, *_LISTS}
)
"""A short request of these may need much memory or time, and there is no quick estimate."""
