"""The public keys with which tokens are signed, as their server publishes them (RFC 7517)."""

from __future__ import annotations

import asyncio
import logging
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from corral.system import timeouts
from corral.system.backoff import Backoff
from corral.system.documents import parse_json
from corral.system.http.client import fetch
from corral.system.input_files import read_input
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from collections.abc import Sequence

    import jwt

    from corral.kafka.security.bearer_settings import BearerSettings
    from corral.system.host import Machine

log: Final = logging.getLogger(__name__)

_ANSWER_BYTES_MAX: Final = 1 << 20
_SHORTEST_PAUSE_S: Final = 0.01


class TokenKeys:
    """Reads the keys again now and then, and when a token names an unknown one."""

    def __init__(self, settings: BearerSettings, machine: Machine, context: ssl.SSLContext | None) -> None:
        """``context`` is for an address with https."""
        self._settings = settings
        self._machine = machine
        self._context = context
        self._url = settings.sasl_oauthbearer_jwks_endpoint_url or ""
        self._keys: Sequence[jwt.PyJWK] = ()
        self._is_due = asyncio.Event()
        self._next_ms = 0
        """When an unknown key may cause the next request: clients can write any key into their tokens."""
        self._backoff = Backoff(
            max(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_ms / 1000, _SHORTEST_PAUSE_S),
            max(settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms / 1000, _SHORTEST_PAUSE_S),
        )
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Read the keys. If that fails, it is tried again, and until then all tokens are refused."""
        delay_s = await self._refresh()
        self._task = asyncio.get_running_loop().create_task(self._follow(delay_s), name="token keys")

    async def stop(self) -> None:
        """Read no more keys."""
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task

    def find(self, key_id: str | None) -> Sequence[jwt.PyJWK]:
        """See :class:`~corral.kafka.security.bearer_tokens.Keys`."""
        if key_id is None:
            return self._keys
        found = [key for key in self._keys if key.key_id == key_id]
        if not found and self._machine.clock.monotonic_ms() >= self._next_ms:
            self._is_due.set()
        return found

    async def _follow(self, delay_s: float) -> None:
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s or self._settings.sasl_oauthbearer_jwks_endpoint_refresh_ms / 1000):
                    await self._is_due.wait()
            delay_s = await self._refresh()

    async def _refresh(self) -> float:
        """Returns the time until the next attempt if this one failed, otherwise 0."""
        try:
            await self._machine.run_aside(self._read)
        except Exception as error:
            # No response may end the task: a revoked key would then stay valid until the broker restarts.
            log.warning("the keys for tokens cannot be read from %s: %s", redact_url(self._url), error)
            return self._backoff.next()
        finally:
            self._is_due.clear()
            pause_ms = self._settings.sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms
            self._next_ms = self._machine.clock.monotonic_ms() + pause_ms
        self._backoff.reset()
        return 0

    def _read(self) -> None:
        """Raises OSError, ValueError."""
        import jwt

        file = self._settings.keys_file
        if file is not None:
            data = read_input(file)
        else:
            data = fetch(
                self._url, timeout_s=timeouts.request_s(), max_bytes=_ANSWER_BYTES_MAX, context=self._context
            ).successful_body()
        found = parse_json(data)
        if not isinstance(found, dict) or not isinstance(found.get("keys"), list):
            raise ValueError("there are no keys")  # noqa: TRY004 - callers expect one kind of error
        keys = []
        for each in found["keys"]:
            # Keys for encryption, and those of types that are unknown here, do not sign tokens.
            # For a malformed key PyJWT also raises KeyError, TypeError and the errors of its crypto library.
            with suppress(Exception):
                if isinstance(each, dict) and each.get("use", "sig") == "sig":
                    keys.append(jwt.PyJWK(each))
        # A key that the set no longer has is revoked, whatever else the set has.
        self._keys = keys
        if not keys:
            raise ValueError("the set has no usable key, so all tokens are refused")
