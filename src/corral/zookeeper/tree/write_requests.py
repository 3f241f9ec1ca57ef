"""What stands in the bodies of writes, as far as no declared record reads it.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import struct
from typing import Final

from corral.jute.errors import KeeperError, MarshallingError, UndecodableError
from corral.jute.keeper import (
    KEEPER_WRITES,
    KeeperOp,
)
from corral.jute.ops import CHECK, CREATE, CREATE2, CREATE_CONTAINER, CREATE_TTL, DELETE, MULTI, SET_DATA, CreateMode
from corral.jute.primitives import JuteError, Reader
from corral.jute.records import Acl, CreateRequest, MultiHeader
from corral.zookeeper.tree.znode import LENGTH, STAT

CREATES: Final = frozenset({CREATE, CREATE2, CREATE_TTL, CREATE_CONTAINER})
_MULTI_WRITES: Final = frozenset({*CREATES, DELETE, SET_DATA, CHECK, *KEEPER_WRITES})
CREATE_MODES: Final = {int(mode): (mode, mode.is_ephemeral, mode.is_sequential) for mode in CreateMode}
"""Mode, whether the znode is ephemeral, and whether it is sequential, by the flags of a create."""


def read_acl(reader: Reader) -> list[Acl] | None:
    """An ACL as it stands in a request."""
    count = reader.read_int()
    if count < 0:
        return None
    return [Acl.decode(reader) for _ in range(count)]


def acl_length(create: bytes) -> int:
    """The number of ACL entries in a valid create, as a request or as a record."""
    at = 4 + LENGTH.unpack_from(create)[0]
    count: int = LENGTH.unpack_from(create, at + 4 + max(0, LENGTH.unpack_from(create, at)[0]))[0]
    return count


def path_and_int(body: bytes) -> tuple[bytes | None, int]:
    """A request that consists of a path and a version, or a type. Raises UndecodableError."""
    try:
        length: int = LENGTH.unpack_from(body)[0]
        if length >= 0:
            at = 4 + length
            return body[4:at], LENGTH.unpack_from(body, at)[0]
        if length == -1:
            return None, LENGTH.unpack_from(body, 4)[0]
    except struct.error:
        pass
    raise UndecodableError


def _skip_arguments(op: int, reader: Reader) -> None:
    """Read what follows the path, in all operations but Apache's creates."""
    if op in (SET_DATA, KeeperOp.CREATE_IF_NOT_EXISTS):
        reader.read_buffer()
    if op == KeeperOp.CREATE_IF_NOT_EXISTS:
        read_acl(reader)
    reader.read_int()
    if op == KeeperOp.CHECK_STAT:
        reader.read_struct(STAT)


def split_multi(body: bytes) -> list[tuple[int, bytes]]:
    """The operations of a multi with their encoded requests.

    Here the kind of create follows from its flags, as far as they name one. Raises MarshallingError for what cannot
    stand in a multi, UndecodableError for a create without an ACL.
    """
    reader = Reader(body)
    operations: list[tuple[int, bytes]] = []
    try:
        while True:
            header = MultiHeader.decode(reader)
            if header.done:
                return operations
            op = header.type
            if op not in _MULTI_WRITES:
                raise MarshallingError(f"operation {op} cannot stand in a multi")
            start = reader.position
            if reader.read_buffer() is None:
                raise MarshallingError("a path is missing")
            if op in CREATES:
                reader.read_buffer()
                acl = read_acl(reader)
                known = CREATE_MODES.get(reader.read_int())
                if op == CREATE_TTL:
                    end = reader.position
                    reader.read_long()
                    if known is not None and not known[0].has_ttl:
                        is_container = known[0] is CreateMode.CONTAINER
                        operations.append((CREATE_CONTAINER if is_container else CREATE, body[start:end]))
                        continue
                elif acl is None:
                    raise UndecodableError
                elif known is None or known[0].has_ttl:
                    raise MarshallingError("create flags that are none in a multi")
                elif known[0] is CreateMode.CONTAINER:
                    op = CREATE_CONTAINER
            else:
                _skip_arguments(op, reader)
            operations.append((op, body[start : reader.position]))
    except JuteError:
        raise MarshallingError from None


def creates_ephemeral(op: int, body: bytes) -> bool:
    """Whether a create, or one in a multi, asks for an ephemeral znode; not if the request cannot be read at all."""
    try:
        if op == MULTI:
            return any(creates_ephemeral(*each) for each in split_multi(body))
        if op not in (CREATE, CREATE2, KeeperOp.CREATE_IF_NOT_EXISTS):
            return False
        known = CREATE_MODES.get(CreateRequest.from_bytes(body).flags)
    except (JuteError, KeeperError):
        return False
    return known is not None and known[0].is_ephemeral
