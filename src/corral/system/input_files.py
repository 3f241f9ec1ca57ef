"""Reads the files and streams that users name, up to a limit, so that a wrong file cannot exhaust the memory.

The limits count what is read, not what the file system reports, so they also hold for pipes and devices.
"""

from __future__ import annotations

import errno
import io
from typing import IO, TYPE_CHECKING, AnyStr, Final

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX: Final = 16 << 20
"""For settings, keys, schemas, specifications and queries. A bundle of all public CAs has 0.2 MiB."""
_CHUNK_BYTES: Final = 1 << 20


class TooLargeError(OSError):
    """An input is above its limit. It is an OSError, so callers report it like any file that cannot be read."""

    def __init__(self, subject: str, limit_bytes: int, name: str | None = None) -> None:
        super().__init__(errno.EFBIG, f"{subject} is larger than the limit of {format_limit(limit_bytes)}")
        self.filename = name

    def __str__(self) -> str:
        return str(self.strerror) if self.filename is None else f"{self.filename}: {self.strerror}"


def format_limit(limit_bytes: int) -> str:
    """A limit for a message, in the largest unit that divides it."""
    for shift, unit in ((20, "MiB"), (10, "KiB")):
        if limit_bytes and limit_bytes % (1 << shift) == 0:
            return f"{limit_bytes >> shift} {unit}"
    return f"{limit_bytes} bytes"


def read_stream(stream: IO[bytes], limit_bytes: int = FILE_BYTES_MAX, name: str | None = None) -> bytes:
    """The rest of a stream. Raises OSError, such as TooLargeError."""
    content = io.BytesIO()
    # One read of the whole limit would reserve that much memory for each small file.
    while chunk := stream.read(_CHUNK_BYTES):
        if content.tell() + len(chunk) > limit_bytes:
            raise TooLargeError("it", limit_bytes, name)
        content.write(chunk)
        if len(chunk) < _CHUNK_BYTES and stream.isatty():
            # A terminal would wait for a second Ctrl-D.
            break
    return content.getvalue()


def read_input(path: Path, limit_bytes: int = FILE_BYTES_MAX) -> bytes:
    """The content of a file. Raises OSError, such as TooLargeError."""
    with path.open("rb") as file:
        return read_stream(file, limit_bytes, str(path))


def read_input_text(path: Path, encoding: str | None = None, errors: str | None = None) -> str:
    """The text of a file, decoded as by ``Path.read_text``. Raises OSError, such as TooLargeError, and UnicodeError."""
    return io.TextIOWrapper(io.BytesIO(read_input(path)), encoding, errors).read()


def read_line(stream: IO[AnyStr], limit: int) -> AnyStr:
    """The next line with its end; empty at the end of the stream. Raises OSError, such as TooLargeError."""
    line = stream.readline(limit + 1)
    if len(line) > limit:
        raise TooLargeError("the line", limit)
    return line
