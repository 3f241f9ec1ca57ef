"""A bearer token (RFC 6750) that a file holds, as Prometheus sends it with a scrape."""

from __future__ import annotations

import hmac
import logging
from typing import TYPE_CHECKING

from corral.system.input_files import read_input
from corral.system.settings.text_files import file_state, text_bytes

if TYPE_CHECKING:
    from pathlib import Path

    from corral.system.http.server import HttpRequest

log = logging.getLogger(__name__)


class TokenFile:
    """The token that a file has now. Without a file, or while it is empty or missing, no request has the token."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._read_from: object = ()
        self._token = b""

    def is_sent_by(self, request: HttpRequest) -> bool:
        """Whether the header Authorization has the token."""
        scheme, _, sent = request.headers.get("authorization", "").partition(" ")
        if self._path is None or scheme.lower() != "bearer":
            return False
        token = self._current(self._path)
        return bool(token) and hmac.compare_digest(sent.strip().encode("latin-1", "replace"), token)

    def _current(self, path: Path) -> bytes:
        if (state := file_state(path)) != self._read_from:
            self._read_from, self._token = state, b""
            problem: object = "it is empty"
            try:
                self._token = text_bytes(read_input(path)).strip()
            except (OSError, ValueError) as error:
                problem = error
            if not self._token:
                log.warning("no token is accepted, because %s cannot be used: %s", path, problem)
        return self._token
