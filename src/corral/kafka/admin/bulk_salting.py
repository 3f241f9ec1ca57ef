"""Salts many SCRAM passwords in threads, with the results of :func:`corral.sasl.scram.salt_password`."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from typing import TYPE_CHECKING, Final

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.kdf.pbkdf2 import PBKDF2HMAC

from corral.sasl.scram import HASHES
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Sequence

_SHA512: Final = hashes.SHA512()
_ALGORITHMS: Final = {"sha256": hashes.SHA256(), "sha512": _SHA512}
_LANES: Final = 8
"""The C extension takes the same time for one password as for this many."""
_VARIANT: Final = -1 if NATIVE is None else NATIVE.count_pbkdf2_variants() - 1
"""The fastest code in C for this processor; -1 if there is none."""
_FIRST_BLOCK: Final = (1).to_bytes(4)
_LINGER_S: Final = 0.01
"""How long a password waits for others to fill its batch."""


def _has_lanes(mechanism: str) -> bool:
    return _VARIANT >= 0 and HASHES[mechanism] == _SHA512.name


# Twin in C: iterate_pbkdf2 in native/common/pbkdf2.c
def salt_batch(mechanism: str, batch: Sequence[tuple[str, bytes]], iterations: int) -> list[bytes]:
    """Salt at most eight passwords, each given with its salt. It blocks, but does not hold the GIL."""
    algorithm = _ALGORITHMS[HASHES[mechanism]]
    size = algorithm.digest_size
    if NATIVE is None or not _has_lanes(mechanism):
        # With OpenSSL 3.0, hashlib takes up to twice as long.
        return [PBKDF2HMAC(algorithm, size, salt, iterations).derive(password.encode()) for password, salt in batch]
    keys = b"".join(_padded_key(password.encode()) for password, _ in batch)
    first = b"".join(hmac.new(password.encode(), salt + _FIRST_BLOCK, "sha512").digest() for password, salt in batch)
    salted = NATIVE.iterate_pbkdf2(keys, first, iterations, _VARIANT)
    return [salted[start : start + size] for start in range(0, len(salted), size)]


def _padded_key(key: bytes) -> bytes:
    """The block that HMAC makes of a key (RFC 2104)."""
    return (hashlib.sha512(key).digest() if len(key) > _SHA512.block_size else key).ljust(_SHA512.block_size, b"\0")


class BulkSalter:
    """Collects the passwords of concurrent tasks into batches."""

    def __init__(self, mechanism: str) -> None:
        self._mechanism = mechanism
        self._batch_size = _LANES if _has_lanes(mechanism) else 1
        self._filling: dict[int, _Batch] = {}
        """The batches that take further passwords, by their iterations."""

    async def salt(self, password: str, salt: bytes, iterations: int) -> bytes:
        """The salted password."""
        batch = self._filling.get(iterations)
        if batch is None or batch.is_closed.is_set():
            batch = self._filling[iterations] = _Batch(self._mechanism, iterations)
        index = len(batch.passwords)
        batch.passwords.append((password, salt))
        if len(batch.passwords) == self._batch_size:
            batch.is_closed.set()
        # Other tasks wait for the same batch, so cancelling this one must not cancel it.
        return (await asyncio.shield(batch.salted))[index]


class _Batch:
    def __init__(self, mechanism: str, iterations: int) -> None:
        self.passwords: list[tuple[str, bytes]] = []
        self.is_closed = asyncio.Event()
        self.salted = asyncio.create_task(self._run(mechanism, iterations))

    async def _run(self, mechanism: str, iterations: int) -> list[bytes]:
        timer = asyncio.get_running_loop().call_later(_LINGER_S, self.is_closed.set)
        await self.is_closed.wait()
        timer.cancel()
        return await asyncio.to_thread(salt_batch, mechanism, self.passwords, iterations)
