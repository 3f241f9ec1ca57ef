"""Access control lists: interning, checking, completing (sources: ReferenceCountedACLCache, checkACL, fixupACL).

An *identity* is a pair (scheme, id) that a connection has proved. A :class:`Scheme` defines what ACL entries of that
scheme mean; the server passes the configured ones.
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass
from functools import lru_cache
from operator import mul
from typing import TYPE_CHECKING, Annotated, Final

from corral.jute.checksums import crc32
from corral.jute.errors import InvalidAclError, KeeperError, MarshallingError, NoAuthError
from corral.jute.ops import Permission
from corral.jute.primitives import Reader, encode_text, write_int
from corral.jute.records import Acl, Id

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence

Identity = tuple[Annotated[str, "C: IDENTITY_SCHEME"], Annotated[str, "C: IDENTITY_ID"]]

IDENTITIES_MAX: Final = 1000
IDENTITIES_MAX_BYTES: Final = 1 << 20
"""Limits for one connection. A leader drops a learner that forwards a write with more."""
EXPANSION_MAX_BYTES: Final = 16 << 20
"""How much the ``auth`` entries of one request may add to its transaction. Learners refuse a very large one."""
EXPANSION_MAX_ENTRIES: Final = 1 << 17
"""More would block the event loop for seconds. The longest multi that the C extension prepares has room for fewer."""

OPEN_ACL_ID: Final = -1
"""Stands for world:anyone with all permissions, without an entry in the table."""
OPEN_ACL: Final = (Acl(int(Permission.ALL), Id("world", "anyone")),)
READ_ONLY_ACL: Final = (Acl(int(Permission.READ), Id("world", "anyone")),)

_FEW: Final = 8
"""Up to this many entries and identities are compared in pairs. With more, a check uses an index."""
ANY_ID: Final = object()
"""Among the keys of an identity: the identity satisfies every entry of its scheme."""
_WORLD: Final = ("world", "anyone")
_SUPER: Final = ("super", "")

_Completed = tuple[Annotated[tuple[Acl, ...], "C: COMPLETED_ACL"], Annotated[bytes, "C: COMPLETED_ENCODED"]]


class _LongAcl(tuple[Acl, ...]):  # noqa: SLOT001 - a tuple can have attributes only in a dict
    """An ACL that keeps its index, because one request may check it many thousand times."""

    grants: dict[Hashable, int] | None = None
    latest: tuple[frozenset[Hashable], int] | None = None
    """The keys of the latest check, and their permission bits."""


def freeze_acl(acl: Sequence[Acl]) -> tuple[Acl, ...]:
    """The form in which a znode keeps its ACL."""
    return _LongAcl(acl) if len(acl) > _FEW else tuple(acl)


def _encoded_size(identities: Iterable[Identity]) -> int:
    return sum(8 + len(encode_text(scheme + name)) for scheme, name in identities)


# Bypassed by C
def check_expansion(size: int, entries: int) -> None:
    """Raise InvalidAclError if ``auth`` has added too many bytes or ACL entries to a request."""
    if size > EXPANSION_MAX_BYTES or entries > EXPANSION_MAX_ENTRIES:
        raise InvalidAclError(f"auth expands to over {EXPANSION_MAX_BYTES} bytes or {EXPANSION_MAX_ENTRIES} entries")


def add_identities(identities: list[Identity], proved: Iterable[Identity]) -> bool:
    """Add the new ones to those of a connection. Returns False, and adds none, if they would exceed the limits."""
    new = [each for each in dict.fromkeys(proved) if each not in identities]
    if not new:
        return True
    together = identities + new
    if len(together) > IDENTITIES_MAX or 4 + _encoded_size(together) > IDENTITIES_MAX_BYTES:
        return False
    identities[:] = together
    return True


def encode_acl(acl: Sequence[Acl]) -> bytes:
    """The vector as it stands in requests, transactions and snapshots."""
    out = bytearray()
    write_int(out, len(acl))
    for entry in acl:
        entry.encode(out)
    return bytes(out)


def decode_acl(reader: Reader) -> list[Acl]:
    """Read an ACL vector; null reads as empty."""
    return [Acl.decode(reader) for _ in range(reader.read_int())]


OPEN_ACL_BYTES: Final = encode_acl(OPEN_ACL)


_SURROGATE_BYTE: Final = b"\xed"
"""Begins each half of a character that Java's writer has encoded as two surrogates."""


def _to_utf8(encoded: bytes) -> bytes:
    """The same ACL with its ids in UTF-8: logs and snapshots may have them as Java's writer encodes them."""
    return encode_acl(decode_acl(Reader(encoded)))


class AclTable:
    """Every distinct ACL once, under a small number that znodes refer to; unused ones are dropped."""

    def __init__(self) -> None:
        self._ids: dict[bytes, int] = {}
        self._encoded: dict[int, bytes] = {}
        self._entries: dict[int, tuple[Acl, ...]] = {OPEN_ACL_ID: OPEN_ACL}
        self._uses: dict[int, int] = {}
        self._checksums: dict[int, int] = {}
        """It has the keys of ``_uses``, in the same order."""
        self._last_id = 0

    def __len__(self) -> int:
        return len(self._encoded)

    def intern(self, encoded: bytes) -> int:
        """The number of an encoded ACL; counts one more use of it."""
        if encoded == OPEN_ACL_BYTES:
            return OPEN_ACL_ID
        acl_id = self._ids.get(encoded)
        if acl_id is None and _SURROGATE_BYTE in encoded:
            encoded = _to_utf8(encoded)
            acl_id = self._ids.get(encoded)
        if acl_id is None:
            self._last_id = acl_id = self._last_id + 1
            self.restore(acl_id, encoded)
        self._uses[acl_id] += 1
        return acl_id

    def restore(self, acl_id: int, encoded: bytes) -> None:
        """Take an entry from a snapshot, as yet unused."""
        if _SURROGATE_BYTE in encoded:
            encoded = _to_utf8(encoded)
        self._last_id = max(self._last_id, acl_id)
        self._ids[encoded] = acl_id
        self._encoded[acl_id] = encoded
        self._entries[acl_id] = freeze_acl(decode_acl(Reader(encoded)))
        self._uses[acl_id] = 0
        # In a snapshot of Apache's server, the open ACL can have a number too.
        self._checksums[acl_id] = 0 if encoded == OPEN_ACL_BYTES else crc32(encoded)

    def add_use(self, acl_id: int) -> None:
        if acl_id in self._uses:
            self._uses[acl_id] += 1

    def release(self, acl_id: int) -> None:
        """One use less."""
        uses = self._uses.get(acl_id)
        if uses is None:
            return
        if uses > 1:
            self._uses[acl_id] = uses - 1
        else:
            self._drop(acl_id)

    def drop_unused(self) -> None:
        for acl_id in [acl_id for acl_id, uses in self._uses.items() if uses <= 0]:
            self._drop(acl_id)

    def _drop(self, acl_id: int) -> None:
        encoded = self._encoded.pop(acl_id)
        if self._ids.get(encoded) == acl_id:
            del self._ids[encoded]
        del self._entries[acl_id]
        del self._uses[acl_id]
        del self._checksums[acl_id]

    def checksum(self) -> int:
        """A sum over the ACLs of all znodes. It does not depend on their numbers, which differ between servers."""
        return sum(map(mul, self._checksums.values(), self._uses.values()))

    # Bypassed by C
    def entries(self, acl_id: int) -> tuple[Acl, ...]:
        """The ACL of that number. An unknown number (a damaged snapshot) grants nothing to anyone but super."""
        return self._entries.get(acl_id, ())

    def uses(self, acl_id: int) -> int:
        """How many znodes have this ACL. The open one is not counted."""
        return self._uses.get(acl_id, 0)

    def knows(self, acl_id: int) -> bool:
        return acl_id in self._entries

    def encoded(self, acl_id: int) -> bytes:
        return OPEN_ACL_BYTES if acl_id == OPEN_ACL_ID else self._encoded.get(acl_id, b"\x00\x00\x00\x00")

    def items(self) -> list[tuple[int, bytes]]:
        """All entries but the open one, by number."""
        return sorted(self._encoded.items())


@dataclass(frozen=True, slots=True)
class Scheme:
    """What an authentication scheme contributes to ACLs.

    ``matches(connection_id, acl_id)`` says whether the proved id satisfies the ACL's; ``is_valid`` whether an id may
    stand in an ACL at all; ``is_authenticated`` whether the ``auth`` scheme expands to ids of this one.

    The index of a long ACL needs ``matches`` in another form: ``key(acl_id)`` is one of ``keys(connection_id)``.
    """

    name: str
    matches: Callable[[str, str], bool]
    is_valid: Callable[[str], bool]
    is_authenticated: bool = True
    key: Callable[[str], Hashable] = lambda acl_id: acl_id
    keys: Callable[[str], Iterable[Hashable]] = lambda connection_id: (connection_id,)


def _equal(connection_id: str, acl_id: str) -> bool:
    return connection_id == acl_id


def _is_user_and_digest(acl_id: str) -> bool:
    return len(acl_id.rstrip(":").split(":")) == 2 and bool(acl_id)


def _network(acl_id: str) -> tuple[bytes, int] | None:
    address, slash, bits = acl_id.partition("/")
    try:
        packed = ipaddress.ip_address(address).packed
    except ValueError:
        return None
    if not slash:
        return packed, 8 * len(packed)
    if not re.fullmatch(r"[+-]?\d{1,9}", bits) or not 0 <= int(bits) <= 8 * len(packed):
        return None
    return packed, int(bits)


def _prefix(address: bytes, bits: int) -> Hashable:
    return len(address), bits, int.from_bytes(address, "big") >> 8 * len(address) - bits


@lru_cache(maxsize=1024)
def _network_key(acl_id: str) -> Hashable:
    network = _network(acl_id)
    return None if network is None else _prefix(*network)


@lru_cache(maxsize=256)
def _networks_around(connection_id: str) -> frozenset[Hashable]:
    own = _network(connection_id)
    return frozenset([] if own is None else [_prefix(own[0], bits) for bits in range(8 * len(own[0]) + 1)])


@lru_cache(maxsize=1024)
def _in_network(connection_id: str, acl_id: str) -> bool:
    return _network_key(acl_id) in _networks_around(connection_id)


DIGEST: Final = Scheme("digest", _equal, _is_user_and_digest)
IP: Final = Scheme(
    "ip",
    _in_network,
    lambda acl_id: _network(acl_id) is not None,
    is_authenticated=False,
    key=_network_key,
    keys=_networks_around,
)


class AccessControl:
    """Decides by ACL. ``schemes`` are the configured ones; ``skip`` switches all checks off (``skipACL``)."""

    def __init__(self, schemes: Iterable[Scheme] = (DIGEST, IP), *, skip: bool = False) -> None:
        self.schemes: Mapping[str, Scheme] = {scheme.name: scheme for scheme in schemes}
        self.skip = skip
        self.completed = lru_cache(maxsize=256)(self._completed)
        """Cached, because an application creates its znodes with few different ACLs."""
        self._latest: tuple[tuple[Identity, ...], frozenset[Hashable]] = (), frozenset({_WORLD})
        """The identities of the latest check with an index, and their keys."""

    # Bypassed by C
    def permits(self, acl: Sequence[Acl], wanted: int, identities: Sequence[Identity]) -> bool:
        """Whether one of ``identities`` is granted one of the permission bits ``wanted``."""
        if self.skip or acl is OPEN_ACL:
            return True
        if len(acl) > _FEW or len(identities) > _FEW:
            return bool(self._granted(acl, self._keys_of(tuple(identities))) & wanted)
        for scheme, _ in identities:
            if scheme == "super":
                return True
        for entry in acl:
            if not entry.perms & wanted:
                continue
            if entry.id.scheme == "world" and entry.id.id == "anyone":
                return True
            scheme_rule = self.schemes.get(entry.id.scheme or "")
            if scheme_rule is None:
                continue
            for scheme, own_id in identities:
                if scheme == entry.id.scheme and scheme_rule.matches(own_id, entry.id.id or ""):
                    return True
        return False

    def _keys_of(self, identities: tuple[Identity, ...]) -> frozenset[Hashable]:
        if identities != self._latest[0]:
            keys: set[Hashable] = {_WORLD}
            for scheme, own_id in identities:
                if scheme == "super":
                    keys.add(_SUPER)
                elif scheme in self.schemes:
                    keys.update((scheme, key) for key in self.schemes[scheme].keys(own_id))
            self._latest = identities, frozenset(keys)
        return self._latest[1]

    def _index(self, acl: Sequence[Acl]) -> dict[Hashable, int]:
        grants: dict[Hashable, int] = {_SUPER: int(Permission.ALL), _WORLD: 0}
        for entry in acl:
            scheme, name = entry.id.scheme or "", entry.id.id or ""
            if (scheme, name) == _WORLD:
                grants[_WORLD] |= entry.perms
            elif scheme in self.schemes:
                for key in (self.schemes[scheme].key(name), ANY_ID):
                    grants[scheme, key] = grants.get((scheme, key), 0) | entry.perms
        return grants

    def _granted(self, acl: Sequence[Acl], keys: frozenset[Hashable]) -> int:
        """The permission bits that an ACL gives to the identities with these keys."""
        indexed = acl if isinstance(acl, _LongAcl) else _LongAcl(acl)
        if indexed.latest is None or indexed.latest[0] is not keys:
            grants = indexed.grants = indexed.grants or self._index(acl)
            bits = 0
            for key in keys if len(keys) < len(grants) else keys.intersection(grants):
                bits |= grants.get(key, 0)
            indexed.latest = keys, bits
        return indexed.latest[1]

    # Bypassed by C
    def check(self, acl: Sequence[Acl], wanted: int, identities: Sequence[Identity]) -> None:
        """Raise NoAuthError unless permitted."""
        if not self.permits(acl, wanted, identities):
            raise NoAuthError

    def complete(self, acl: Sequence[Acl] | None, identities: Sequence[Identity]) -> list[Acl]:
        """The ACL to store: duplicates dropped, ``auth`` replaced by what the connection proved.

        Raises InvalidAclError naming the entry that cannot stand in an ACL, MarshallingError for a missing id.
        """
        if not acl:
            raise InvalidAclError("the ACL is empty")
        unique = {(entry.perms, entry.id.scheme, entry.id.id): entry for entry in acl}
        completed: list[Acl] = []
        expansion = 0
        for entry in unique.values():
            scheme, name = entry.id.scheme, entry.id.id
            if name is None and (scheme == "world" or scheme in self.schemes):
                raise MarshallingError(f"an ACL entry of scheme {scheme} has no id")
            if scheme == "world" and name == "anyone":
                completed.append(entry)
            elif scheme == "auth":
                own = [
                    each for each in identities if each[0] in self.schemes and self.schemes[each[0]].is_authenticated
                ]
                if not own:
                    raise InvalidAclError("auth in an ACL needs a connection that has authenticated")
                expansion += _encoded_size(own)
                check_expansion(expansion, len(completed) + len(own) - len(unique))
                completed.extend(Acl(entry.perms, Id(*each)) for each in own)
            elif scheme is None or scheme not in self.schemes or not self.schemes[scheme].is_valid(name or ""):
                raise InvalidAclError(f"{scheme}:{name} cannot stand in an ACL")
            else:
                completed.append(entry)
        return completed

    def _completed(self, requested: bytes, identities: tuple[Identity, ...]) -> _Completed | None:
        """:meth:`complete` for the C extension: the entries and their encoding, or None if the ACL is refused."""
        try:
            acl = freeze_acl(self.complete(decode_acl(Reader(requested)), identities))
        except KeeperError:
            return None
        return acl, encode_acl(acl)
