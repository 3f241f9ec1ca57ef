"""Requests to a program that takes changes over HTTP."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from corral.mysql.errors import ConflictError, UnreachableError
from corral.system.backoff import Backoff
from corral.system.http.client import HttpClient
from corral.system.net.urls import parse_url
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from corral.mysql.settings import Webhook

_TIMEOUT_S: Final = 60.0
_ATTEMPTS: Final = 4
_FIRST_PAUSE_S: Final = 0.5
"""Short, because the server may only have closed an idle connection."""
_LONGEST_PAUSE_S: Final = 60.0
"""A server may ask for a longer one, but then the state of the task has to say so."""
_SHOWN: Final = 500
_MAY_PASS: Final = frozenset({408, 425, 429})
"""Answers that ask for another attempt; so do those from 500 on."""
_NOT_REACHED: Final = frozenset({*range(300, 400), 401, 403, 404, 405, 407, 410})
"""Refusals that a proxy gives, too, whatever the request contains."""


class RefusedError(ConflictError):
    """The response to a request asks for no other attempt."""

    def __init__(self, message: str, status: int, *, is_retry: bool) -> None:
        super().__init__(message)
        self.is_retry = is_retry
        """Then the program may have taken an earlier attempt."""
        self.may_be_for_changes = status not in _NOT_REACHED


class WebhookClient:
    """Sends one request after the other to one address."""

    def __init__(self, settings: Webhook) -> None:
        self._settings = settings
        self._stopped = threading.Event()
        self._name = redact_url(settings.url, secret_path=True)
        self._client = HttpClient(parse_url(settings.url), timeout_s=_TIMEOUT_S, uses_proxy=False)

    def close(self) -> None:
        """End the connection, also from another thread that waits for an answer."""
        self._stopped.set()
        self._client.close()

    def connect(self) -> None:
        """Only connect. Raises OSError."""
        self._client.connect()
        self._client.close()

    def post(self, body: bytes, key: str) -> None:
        """Return when the program has taken it.

        Args:
            body: JSON.
            key: the same one for each attempt to send the same.

        Raises RefusedError if the program refuses it, and UnreachableError if it does not answer or has a problem.
        """
        problem = ""
        backoff = Backoff(_FIRST_PAUSE_S, _LONGEST_PAUSE_S)
        pause_s = 0.0
        for attempt in range(_ATTEMPTS):
            if self._stopped.wait(pause_s):
                break
            pause_s = backoff.next()
            try:
                status, reason, text, wait = self._send(body, key)
            except OSError as error:
                problem = str(error)
                continue
            if 200 <= status < 300:
                return
            problem = f"{status} {reason}: {text}" if text else f"{status} {reason}"
            if status < 500 and status not in _MAY_PASS:
                raise RefusedError(f"{self._name} refuses changes: {problem}", status, is_retry=attempt > 0)
            if wait.isdigit():
                pause_s = min(float(wait), _LONGEST_PAUSE_S)
        raise UnreachableError(f"{self._name} does not take changes now: {problem}")

    def _send(self, body: bytes, key: str) -> tuple[int, str, str, str]:
        """One attempt. Returns status, reason and beginning of the answer, and how long to wait."""
        headers = {"Content-Type": "application/json", "Idempotency-Key": key, **self._settings.headers}
        response = self._client.send(body, headers, max_bytes=_SHOWN)
        location = redact_url(response.headers.get("Location", ""), secret_path=True)
        text = f"{location} {response.body.decode(errors='replace').strip()}".strip()
        return response.status, response.reason, text, response.headers.get("Retry-After", "")
