"""The results of operations, and their encoding."""

from __future__ import annotations

import struct
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple, Self

from corral.client.kazoo_hints import with_kazoo_hints
from corral.jute import records
from corral.jute.digest_ids import digest_id
from corral.jute.owner import OwnerKind
from corral.jute.primitives import JuteError, Reader, decode_text, write_int

if TYPE_CHECKING:
    from collections.abc import Sequence

_STAT: Final = struct.Struct(">qqqqiiiqiiq")
STAT_BYTES: Final = _STAT.size
_INT: Final = struct.Struct(">i")


class _Null(bytes):
    __slots__ = ()

    def __repr__(self) -> str:
        return "NULL"


NULL: Final[bytes] = _Null()
"""The data of a znode without data (``null``), as other clients can create it. It equals ``b""``; ``is NULL`` tells
them apart."""


@with_kazoo_hints
class Stat(NamedTuple):
    """The metadata of a znode. A zxid is the number of a transaction. Times are in ms since 1970, by the leader's
    clock."""

    czxid: int
    """The transaction that created the znode."""
    mzxid: int
    """The transaction that last set the data."""
    ctime: int
    mtime: int
    version: int
    """The number of changes of the data."""
    cversion: int
    """The number of created and deleted children."""
    aversion: int
    """The number of changes of the ACL."""
    ephemeral_owner: int
    """The session of an ephemeral znode; 0 for all others. The service does not tell clients which of the others are
    containers or have a time to live."""
    data_length: int
    num_children: int
    pzxid: int
    """The transaction that last created or deleted a child."""

    @property
    def kind(self) -> OwnerKind:
        """EPHEMERAL or PERSISTENT. The service does not tell clients of other kinds."""
        return OwnerKind.EPHEMERAL if self.ephemeral_owner else OwnerKind.PERSISTENT

    @property
    def created(self) -> datetime:
        return datetime.fromtimestamp(self.ctime / 1000, UTC)

    @property
    def modified(self) -> datetime:
        """The time of the last change of the data."""
        return datetime.fromtimestamp(self.mtime / 1000, UTC)


@with_kazoo_hints
class Znode(NamedTuple):
    """The data and the stat of a znode."""

    data: bytes
    stat: Stat


class Listing(NamedTuple):
    """The names of a znode's children, in no particular order, and the znode's stat."""

    names: list[str]
    stat: Stat


class Created(str):
    """The path of a new znode, with the znode's ``stat``."""

    __slots__ = ("stat",)
    stat: Stat

    def __new__(cls, path: str, stat: Stat) -> Self:
        created = super().__new__(cls, path)
        created.stat = stat
        return created

    @property
    def zxid(self) -> int:
        """The transaction that created the znode. It is larger than that of any earlier znode, so it can be a fencing
        token."""
        return self.stat.czxid


@with_kazoo_hints
class Acl(NamedTuple):
    """An entry of an ACL. ``permissions`` are the first letters of create, delete, read, write and admin:
    ``"cdrwa"``."""

    scheme: str
    id: str
    permissions: str = "cdrwa"

    @classmethod
    def digest(cls, user: str, password: str, permissions: str = "cdrwa", *, algorithm: str = "sha1") -> Acl:
        """The entry for clients that call ``add_auth("digest", "user:password")``. It has only a hash of the password.

        ``algorithm`` is hashlib's name for the ``digestAlg`` of the servers. Raises ValueError.
        """
        if not isinstance(user, str) or not isinstance(password, str):
            raise TypeError("the user and the password are str")
        if ":" in user:
            raise ValueError(f"the user {user!r} contains a colon: give the user and the password separately")
        permission_bits(permissions)
        return cls("digest", digest_id(f"{user}:{password}".encode(), algorithm), permissions)

    @classmethod
    def parse(cls, text: str) -> Acl:
        """Parse ``scheme:id:permissions``, the form that the shell uses. Raises ValueError."""
        scheme, colon, rest = text.partition(":")
        identity, last, permissions = rest.rpartition(":")
        if not colon or not last or not scheme:
            raise ValueError(f"{text!r} does not have the form scheme:id:permissions")
        permission_bits(permissions)
        return cls(scheme, identity, permissions)

    def __str__(self) -> str:
        return f"{self.scheme}:{self.id}:{self.permissions}"


OPEN: Final = (Acl("world", "anyone"),)
"""Every client may do everything."""
DEFAULT_ACL: Final = (*OPEN,)
"""Stands for the ``default_acl`` of the client, or for OPEN if it has none. It equals OPEN; ``is`` tells them apart."""
READ_ONLY: Final = (Acl("world", "anyone", "r"),)
CREATOR: Final = (Acl("auth", ""),)
"""The client that creates the znode may do everything. It is recognised by its authentication."""

_LETTERS: Final = {"r": 1, "w": 2, "c": 4, "d": 8, "a": 16}
_SHOWN: Final = "cdrwa"


def permission_bits(letters: str) -> int:
    """The permissions as bits. Raises ValueError for an unknown letter."""
    if isinstance(letters, int):  # type: ignore[unreachable]
        raise TypeError(f'permissions are letters, such as "cdrwa", not {letters!r}')
    bits = 0
    for letter in letters:
        if letter not in _LETTERS:
            raise ValueError(f"permissions {letters!r}: {letter!r} is not one of c, d, r, w, a")
        bits |= _LETTERS[letter]
    return bits


def permission_letters(bits: int) -> str:
    """The letters of permissions, in the order that the shell uses."""
    return "".join(letter for letter in _SHOWN if bits & _LETTERS[letter])


class AccessList(NamedTuple):
    """The ACL and the stat of a znode."""

    acl: list[Acl]
    stat: Stat


class Identity(NamedTuple):
    """An identity that a connection has authenticated."""

    scheme: str
    user: str


# Decoders. Each takes a frame, and the positions at which the body begins and ends.


def decode_nothing(frame: bytes, start: int, end: int) -> None:
    """Decode a reply without a body."""


def decode_stat(frame: bytes, start: int, end: int) -> Stat:
    if end - start < STAT_BYTES:
        raise JuteError(f"a stat of {end - start} bytes")
    return Stat._make(_STAT.unpack_from(frame, start))


def decode_znode(frame: bytes, start: int, end: int) -> Znode:
    (length,) = _INT.unpack_from(frame, start)
    start += 4
    if length == -1:
        return Znode(NULL, decode_stat(frame, start, end))
    stop = start + length
    if not start <= stop <= end:
        raise JuteError(f"data of {length} bytes where {end - start} are left")
    return Znode(frame[start:stop], decode_stat(frame, stop, end))


def _decode_text(frame: bytes, start: int, end: int) -> tuple[str, int]:
    begin = start + 4
    stop: int = begin + _INT.unpack_from(frame, start)[0]
    if not begin <= stop <= end:
        raise JuteError(f"a text of {stop - begin} bytes where {end - begin} are left")
    return decode_text(frame[begin:stop]), stop


def decode_created(frame: bytes, start: int, end: int) -> Created:
    path, position = _decode_text(frame, start, end)
    return Created(path, decode_stat(frame, position, end))


def decode_number(frame: bytes, start: int, end: int) -> int:
    if end - start < 4:
        raise JuteError(f"a number of {end - start} bytes")
    number: int = _INT.unpack_from(frame, start)[0]
    return number


def _decode_names(frame: bytes, start: int, end: int) -> tuple[list[str], int]:
    (count,) = _INT.unpack_from(frame, start)
    position = start + 4
    names = []
    unpack = _INT.unpack_from
    for _ in range(count):
        begin = position + 4
        position = begin + unpack(frame, position)[0]
        if not begin <= position <= end:
            raise JuteError(f"a name of {position - begin} bytes where {end - begin} are left")
        names.append(decode_text(frame[begin:position]))
    if position > end:
        raise JuteError(f"{end - start} bytes are not a list of names")
    return names, position


def decode_names(frame: bytes, start: int, end: int) -> list[str]:
    return _decode_names(frame, start, end)[0]


def decode_listing(frame: bytes, start: int, end: int) -> Listing:
    names, position = _decode_names(frame, start, end)
    return Listing(names, decode_stat(frame, position, end))


def encode_acl(acl: Sequence[Acl]) -> bytes:
    """Encode an ACL for a request. Raises ValueError or TypeError if it is not a valid ACL."""
    if not acl:
        raise ValueError("an empty ACL would deny all access: use OPEN, READ_ONLY, CREATOR or your own entries")
    out = bytearray()
    write_int(out, len(acl))
    for entry in acl:
        if not isinstance(entry, Acl) or isinstance(entry.scheme, int):  # type: ignore[unreachable]
            raise TypeError(
                f'an ACL is a list of Acl, not of {entry!r}: use Acl(scheme, id, "cdrwa") or Acl.digest(user, password)'
            )
        records.Acl(permission_bits(entry.permissions), records.Id(entry.scheme, entry.id)).encode(out)
    return bytes(out)


def decode_acl(frame: bytes, start: int, end: int) -> AccessList:
    reply = records.GetAclResponse.decode(Reader(frame, start, end))
    acl = [Acl(each.id.scheme or "", each.id.id or "", permission_letters(each.perms)) for each in reply.acl or ()]
    return AccessList(acl, Stat._make(value for _, value in reply.stat.items()))


def decode_identities(frame: bytes, start: int, end: int) -> list[Identity]:
    reply = records.WhoAmIResponse.decode(Reader(frame, start, end))
    return [Identity(each.auth_scheme or "", each.user or "") for each in reply.client_info or ()]
