"""The newest record of each key, in a temporary file, so that memory does not grow with the number of keys."""

from __future__ import annotations

import hashlib
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.copying.errors import CopyError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from sqlite3 import Connection

    from corral.kafka.records.batch import Record

_CREATE: Final = "CREATE TABLE newest (log, key, offset, timestamp, digest, PRIMARY KEY (log, key)) WITHOUT ROWID"
_REPLACE: Final = "INSERT OR REPLACE INTO newest VALUES (?, ?, ?, ?, ?)"
_REPLACE_KEEPING_TIME: Final = (
    "INSERT INTO newest VALUES (?, ?, ?, ?, ?) ON CONFLICT (log, key) DO UPDATE"
    " SET offset = excluded.offset, timestamp = max(timestamp, excluded.timestamp), digest = excluded.digest"
)
_SELECT: Final = "SELECT offset, timestamp, digest FROM newest WHERE log = ? AND key = ?"


class Version(NamedTuple):
    """What the index keeps of a record."""

    offset: int
    timestamp: int
    digest: bytes
    """Of the value; empty for a tombstone."""

    @classmethod
    def of(cls, record: Record) -> Version:
        digest = b"" if record.value is None else hashlib.blake2b(record.value, digest_size=16).digest()
        return cls(record.offset, record.timestamp, digest)


class KeyIndex:
    """An index of several logs, each under its own name. Methods raise CopyError."""

    def __init__(self) -> None:
        self._database: Connection | None = None

    def close(self) -> None:
        """Delete the file."""
        if self._database is not None:
            self._database.close()

    def add(self, log: str, records: Iterable[Record], *, by_time: bool) -> None:
        """Keep the last record of each key. With ``by_time`` it gets the largest timestamp that the key has had."""
        rows = ((log, record.key, *Version.of(record)) for record in records if record.key is not None)
        with self._open() as database:
            database.executemany(_REPLACE_KEEPING_TIME if by_time else _REPLACE, rows)

    def find(self, log: str, records: Iterable[Record]) -> list[tuple[Record, Version]]:
        """Those of the records whose keys a log has, each with the version there."""
        with self._open() as database:
            rows = ((record, database.execute(_SELECT, (log, record.key)).fetchone()) for record in records)
            return [(record, Version(*row)) for record, row in rows if row]

    @contextmanager
    def _open(self) -> Iterator[Connection]:
        # Few moves need it.
        import sqlite3

        try:
            if self._database is None:
                # Without a name, SQLite keeps 2 MB in memory, and the rest in a file that it has unlinked.
                self._database = sqlite3.connect("")
                self._database.execute("PRAGMA journal_mode = OFF")
                self._database.execute(_CREATE)
            yield self._database
        except sqlite3.Error as error:
            raise CopyError(f"cannot keep keys in a temporary file: {error}; set TMPDIR to a disk with space") from None
