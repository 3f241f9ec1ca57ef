"""Encodes paths and arguments as the bodies of requests."""

from __future__ import annotations

import logging
import struct
from typing import TYPE_CHECKING, Final

from corral.client.errors import BadArgumentsError, InvalidAclError
from corral.client.results import DEFAULT_ACL, NULL, OPEN, encode_acl
from corral.jute.digest_ids import has_hash
from corral.jute.ops import CreateMode, OpCode
from corral.jute.owner import TTL_MAX_MS
from corral.jute.paths import validate_path

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from corral.client.results import Acl

INT: Final = struct.Struct(">i")
_CREATE_TAIL: Final = struct.Struct(">iq")
_OPEN_BYTES: Final = encode_acl(OPEN)
_INT_MAX: Final = 0x7FFFFFFF

log = logging.getLogger("corral.client")


class Encoder:
    """Encodes requests of a client whose paths are below ``chroot`` (``""``: no chroot).

    In this class a *key* is the full path on the server, encoded.
    """

    def __init__(
        self,
        chroot: str,
        default_acl: Callable[[str], Sequence[Acl]] | None = None,
        credentials: Collection[tuple[str, bytes]] = (),
    ) -> None:
        """``default_acl`` gives the access rights of new znodes for which the program names none. ``credentials`` are
        those of the client at any moment."""
        self._default_acl = default_acl
        self._credentials = credentials
        self._has_warned = False
        self._chroot = chroot
        self._chroot_bytes = chroot.encode()

    def key(self, path: str) -> bytes:
        """The full path on the server. Raises BadArgumentsError if ``path`` is not a valid path."""
        if not isinstance(path, str):
            raise TypeError(f"a path is a str, not {path!r}")
        try:
            key = path.encode()
        except UnicodeEncodeError as error:
            raise BadArgumentsError(f"path {path!r} has a character that is not allowed at {error.start}") from None
        validate_path(key)
        if self._chroot_bytes:
            return self._chroot_bytes + key if key != b"/" else self._chroot_bytes
        return key

    def shown(self, path: str) -> str:
        """The path that the program uses for ``path`` on the server."""
        return path[len(self._chroot) :] or "/" if self._chroot else path

    def is_below_chroot(self, path: str) -> bool:
        """Whether a path on the server belongs to this client."""
        return (path + "/").startswith(self._chroot + "/")

    def path(self, path: str) -> bytes:
        """The body of a request that consists of a path."""
        return with_length(self.key(path))

    def versioned(self, path: str, version: int | None) -> bytes:
        """A path and the version that the znode must have; None: any."""
        return self.path(path) + encode_version(version)

    def access(self, path: str, acl: Sequence[Acl] | None) -> bytes:
        """The access rights of a new znode. None stands for the default, as in kazoo."""
        if acl is DEFAULT_ACL or acl is None:
            acl = OPEN if self._default_acl is None else self._default_acl(path)
        return _OPEN_BYTES if acl is OPEN else self.acl(path, acl)

    def acl(self, path: str, acl: Sequence[Acl]) -> bytes:
        """An ACL. Raises InvalidAclError if it would store a password of this client."""
        encoded = encode_acl(acl)
        for entry in acl:
            if entry.scheme != "digest":
                continue
            if ("digest", entry.id.encode(errors="replace")) in self._credentials:
                raise InvalidAclError(
                    f"{path}: the ACL has a password in place of its hash, and would lock its user out: "
                    "use Acl.digest(user, password)"
                )
            # This is not refused, because a copy of a znode must keep whatever ACL the servers have accepted.
            if not has_hash(entry.id) and not self._has_warned:
                self._has_warned = True
                log.warning(
                    "%s: no login matches a digest entry of the ACL, because it has no hash of a password: "
                    "use Acl.digest(user, password)",
                    path,
                )
        return encoded

    def set(self, path: str, data: bytes, version: int | None) -> bytes:
        """The body of a setData."""
        return self.path(path) + _encode_data(data, path) + encode_version(version)

    def create(
        self,
        path: str,
        data: bytes,
        *,
        acl: Sequence[Acl],
        ephemeral: bool = False,
        sequential: bool = False,
        container: bool = False,
        ttl: float | None = None,
    ) -> tuple[int, bytes]:
        """The operation code and the body of a create request.

        Raises BadArgumentsError for options that cannot be combined.
        """
        if container and (ephemeral or sequential or ttl is not None):
            raise BadArgumentsError(f"{path}: a container cannot be ephemeral or sequential, or have a ttl")
        if ephemeral and ttl is not None:
            raise BadArgumentsError(f"{path}: an ephemeral znode cannot have a ttl")
        # The service appends digits to a sequential path; only the result must be a valid path.
        key = self.key(f"{path}0")[:-1] if sequential and isinstance(path, str) else self.key(path)
        access = self.access(path, acl)
        body = with_length(key) + _encode_data(data, path) + access
        if ttl is not None:
            if not 1 <= ttl * 1000 <= TTL_MAX_MS:
                raise BadArgumentsError(f"{path}: a ttl of {ttl} s is not between 0.001 and {TTL_MAX_MS / 1000} s")
            ttl_ms = round(ttl * 1000)
            mode = CreateMode.PERSISTENT_SEQUENTIAL_WITH_TTL if sequential else CreateMode.PERSISTENT_WITH_TTL
            return OpCode.CREATE_TTL, body + _CREATE_TAIL.pack(mode, ttl_ms)
        if container:
            return OpCode.CREATE_CONTAINER, body + INT.pack(CreateMode.CONTAINER)
        return OpCode.CREATE2, body + INT.pack(ephemeral | sequential << 1)


def with_length(key: bytes) -> bytes:
    """Bytes after their length."""
    return INT.pack(len(key)) + key


def encode_version(version: int | None) -> bytes:
    """The version that a znode must have; None: any."""
    if version is None:
        return b"\xff\xff\xff\xff"
    if not -_INT_MAX - 1 <= version <= _INT_MAX:
        raise BadArgumentsError(f"version {version} is out of range: versions of znodes have 32 bits")
    return INT.pack(version)


def _encode_data(data: bytes, path: str) -> bytes:
    if data is NULL:
        return b"\xff\xff\xff\xff"
    if not isinstance(data, (bytes, bytearray, memoryview)):
        raise TypeError(f"{path}: data is bytes, not {type(data).__name__}: use text.encode(), or NULL for no data")
    return INT.pack(len(data)) + data
