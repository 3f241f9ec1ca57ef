"""Text files that people write: byte-order marks and unexpected encodings."""

from __future__ import annotations

import codecs
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

ASK_FOR_UTF_8: Final = "it is in UTF-16 or not a text file; save it as UTF-8"


def file_state(path: Path) -> tuple[int, int, int] | None:
    """A value that changes when a file is written or replaced; None if there is no such file."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino


def text_bytes(content: bytes) -> bytes:
    """The content of a text file without a byte-order mark.

    Raises:
        ValueError: the file is in UTF-16 or UTF-32, which the formats read here do not allow.
    """
    # Text in UTF-16 or UTF-32 has a zero byte beside each ASCII character.
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) or b"\0" in content:
        raise ValueError(ASK_FOR_UTF_8)
    return content.removeprefix(codecs.BOM_UTF8)


def text_of(content: bytes) -> str:
    """The text of a file in UTF-8, without a byte-order mark.

    Raises:
        ValueError: the file is in another encoding. The message names the first line that shows it.
    """
    whole = text_bytes(content)
    try:
        return whole.decode()
    except UnicodeDecodeError as error:
        line = whole.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not in UTF-8; save the file as UTF-8") from None
