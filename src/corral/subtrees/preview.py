"""Short views of data and of times, for one line."""

from __future__ import annotations

import json
import time
from typing import Final

from corral.client import NULL

_CHARACTERS_MAX: Final = 60


def preview(data: bytes, start: int = 0) -> str:
    """The data from ``start`` on, shortened: quoted text, or hexadecimal if it is not text."""
    if data is NULL:
        return "null"
    # A character has at most four bytes. One more character shows whether there is more.
    piece = data[start : start + 4 * _CHARACTERS_MAX + 4]
    while start and piece and piece[0] & 0xC0 == 0x80:
        # ``start`` is inside a character.
        piece = piece[1:]
        start += 1
    try:
        text = piece.decode()
    except UnicodeDecodeError as error:
        if error.start < len(piece) - 3 or len(piece) < 4 * _CHARACTERS_MAX:
            shown = data[start : start + _CHARACTERS_MAX // 2]
            return f"0x{shown.hex()}{'...' if start + len(shown) < len(data) else ''} ({len(data)} bytes)"
        text = piece[: error.start].decode()
    if len(text) > _CHARACTERS_MAX or start + len(piece) < len(data):
        return f"{json.dumps(text[:_CHARACTERS_MAX], ensure_ascii=False)}... ({len(data)} bytes)"
    return json.dumps(text, ensure_ascii=False)


def java_time(time_ms: int) -> str:
    """A local time in the format of Java's ``Date``: ``Sat Nov 22 05:01:02 UTC 2025``."""
    try:
        return time.strftime("%a %b %d %H:%M:%S %Z %Y", time.localtime(time_ms // 1000))
    except (OverflowError, ValueError, OSError):
        return f"{time_ms} ms"
