"""From the bytes of a binary log to events. Does no I/O."""

from __future__ import annotations

import struct
import zlib
from functools import lru_cache
from typing import TYPE_CHECKING, Final
from uuid import UUID

import cramjam

from corral.mysql.binlog.events import (
    Change,
    Commit,
    Event,
    Format,
    Header,
    Heartbeat,
    Query,
    Rotation,
    Rows,
    Session,
    TransactionStart,
    XaPrepare,
)
from corral.mysql.binlog.fields import Fields
from corral.mysql.binlog.rows import rows_reader
from corral.mysql.binlog.session import read_session
from corral.mysql.binlog.tables import parse_table
from corral.mysql.binlog.tagged import read_tagged_gtid
from corral.mysql.errors import BinlogError, CorruptEventError, UnsupportedEventError

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.rows import Reader
    from corral.mysql.binlog.tables import Table

FILE_MAGIC: Final = b"\xfebin"
"""The first bytes of a file. Events follow."""

_HEADER: Final = struct.Struct("<IBIIIH")
_new_tuple: Final = tuple.__new__
_CRC_RESIDUE: Final = 0x2144DF1C
"""The CRC-32 of any data that ends with its own."""
_NO_SESSION: Final = Session()
_QUERY_HEAD: Final = struct.Struct("<I4xB2xH")
_NO_TABLE: Final = 0xFFFFFF.to_bytes(6, "little")
_IGNORABLE: Final = 0x80
"""The flag of events that a reader may skip if it does not know them."""

_QUERY, _ROTATE, _FORMAT, _XID, _TABLE_MAP, _HEARTBEAT, _HEARTBEAT_2 = 2, 4, 15, 16, 19, 27, 41
_GTID, _ANONYMOUS_GTID, _XA_PREPARE, _PARTIAL_UPDATE, _PAYLOAD, _TAGGED_GTID = 33, 34, 38, 39, 40, 42
_LOAD_QUERY, _MARIADB_GTID, _COMPRESSED_QUERY = 18, 162, 165
_ROWS: Final = {
    first + index: (change, version, is_compressed)
    for first, version, is_compressed in ((23, 1, False), (30, 2, False), (166, 1, True), (169, 2, True))
    for index, change in enumerate((Change.INSERT, Change.UPDATE, Change.DELETE))
}
_ROWS[_PARTIAL_UPDATE] = (Change.UPDATE, 2, False)
"""The events with rows: the change, the version of the event, and whether the rows are compressed."""
_SKIPPED: Final = frozenset({3, 5, 9, 11, 13, 14, 17, 28, 29, 35, 36, 37, 160, 161, 163, 164})
"""Events that change no data: the end of a file, variables and input files of statements, texts of statements, lists of
GTIDs, and what members of a replication group tell each other."""
_UNSUPPORTED: Final = {
    26: "a note of the source that changes are missing from its log: copy the tables again",
    172: "a part of a row that is larger than an event",
}


class Decoder:
    """Reads the events of one log in their order::

        decoder = Decoder()
        for event in decoder.decode(data): ...      # the bytes of one event of the log

    Args:
        has_checksums: whether events end with a checksum, until the log tells.
        describe: completes the description of a table that the log gives without names (``binlog_row_metadata`` is not
            FULL, or the source is MySQL 5.7). It is asked again after each schema change.
    """

    def __init__(self, *, has_checksums: bool = False, describe: Callable[[Table], None] | None = None) -> None:
        self._has_checksums = has_checksums
        self._describe = describe
        self._is_mariadb = False
        self._head_sizes = b""
        self._tables: dict[bytes, Table] = {}
        self._known: dict[bytes, Table] = {}

    def decode(self, data: bytes) -> list[Event]:
        """The events in the bytes of one event: none if it does not matter, several if it was compressed.

        Raises CorruptEventError and UnsupportedEventError.
        """
        try:
            fields = _HEADER.unpack_from(data)
            _, kind, _, size, position, _ = fields
            if size != len(data):
                raise CorruptEventError(f"an event of {size} bytes has {len(data)} bytes")
            if kind == _FORMAT:
                # This event says itself whether it has a checksum, and has room for it in any case.
                self._has_checksums = data[-5] == 1
            if self._has_checksums:
                if zlib.crc32(data) != _CRC_RESIDUE:
                    raise CorruptEventError(f"the checksum of the event that ends at {position} is wrong")
                data = data[:-4]
            elif kind == _FORMAT:
                data = data[:-4]
            if kind == _TABLE_MAP:
                self._map_table(data)
                return []
            header = _new_tuple(Header, fields)
            if kind == _PAYLOAD:
                return self._unpack(header, data)
            event = self._event(header, data)
            return [] if event is None else [event]
        except BinlogError:
            raise
        except (struct.error, IndexError, ValueError, KeyError, zlib.error) as error:
            raise CorruptEventError(f"an event is damaged: {type(error).__name__}: {error}") from error

    def _event(self, header: Header, data: bytes) -> Event | None:
        kind = header.type
        if kind in _ROWS:
            return self._rows(header, data)
        if kind == _TABLE_MAP:
            self._map_table(data)
            return None
        if kind in (_QUERY, _LOAD_QUERY, _COMPRESSED_QUERY):
            return self._query(header, data)
        if kind == _XID:
            self._tables.clear()
            return Commit(header)
        if kind == _MARIADB_GTID:
            number, domain, flags = struct.unpack_from("<QIB", data, 19)
            return TransactionStart(
                header,
                f"{domain}-{header.server_id}-{number}",
                stands_alone=bool(flags & 1),
                prepares=_xa_name(data, 40 if flags & 2 else 32) if flags & 0x40 else None,
            )
        if kind in (_GTID, _ANONYMOUS_GTID):
            return _mysql_start(header, data)
        if kind == _TAGGED_GTID:
            start = read_tagged_gtid(data, 19)
            return TransactionStart(header, start.gtid, committed_at_us=start.committed_at_us)
        if kind == _ROTATE:
            return Rotation(header, data[27:].decode(), int.from_bytes(data[19:27], "little"))
        if kind == _FORMAT:
            return self._format(header, data)
        if kind == _HEARTBEAT:
            return Heartbeat(header, data[19:].decode(), header.position)
        if kind == _HEARTBEAT_2:
            return _second_heartbeat(header, data)
        if kind == _XA_PREPARE:
            self._tables.clear()
            return XaPrepare(header, commits_at_once=bool(data[19]))
        if kind in _SKIPPED or (header.flags & _IGNORABLE and kind not in _UNSUPPORTED):
            return None
        reason = _UNSUPPORTED.get(kind, f"an event of the unknown type {kind}")
        raise UnsupportedEventError(f"the log of the source contains {reason}")

    def _format(self, header: Header, data: bytes) -> Format:
        version = data[21:71].rstrip(b"\0").decode()
        self._is_mariadb = "MariaDB" in version
        # The last byte tells whether events have checksums.
        self._head_sizes = b"\0" + data[76:-1]
        self._tables.clear()
        return Format(header, version)

    def _head_size(self, kind: int, default: int) -> int:
        """The size of the fixed part of an event, which newer servers may make longer."""
        return self._head_sizes[kind] if kind < len(self._head_sizes) and self._head_sizes[kind] else default

    def _query(self, header: Header, data: bytes) -> Query:
        thread, schema_size, variables_size = _QUERY_HEAD.unpack_from(data, 19)
        variables = 19 + self._head_size(header.type, 13)
        schema = variables + variables_size
        text = data[schema + schema_size + 1 :]
        if text == b"BEGIN":
            # Each transaction of MySQL has one, and its session does not matter.
            return Query(header, "", text, _NO_SESSION, thread)
        if header.type == _COMPRESSED_QUERY:
            text = _inflated(text)
        if self._describe is not None and not text.startswith((b"BEGIN", b"COMMIT", b"SAVEPOINT")):
            self._known.clear()
        database = data[schema : schema + schema_size].decode()
        return Query(header, database, text, read_session(data[variables:schema]), thread)

    def _map_table(self, data: bytes) -> None:
        table = self._table(data[19 + self._head_size(_TABLE_MAP, 8) :])
        self._tables[data[19:25]] = table

    def _table(self, body: bytes) -> Table:
        table = self._known.get(body)
        if table is None:
            if len(self._known) >= 10_000:
                self._known.clear()
            table = parse_table(body, is_mariadb=self._is_mariadb)
            if self._describe is not None and not table.is_named:
                self._describe(table)
            if self._describe is None or table.is_named:
                self._known[body] = table
        return table

    def decode_again(self, table: bytes, data: bytes) -> Rows:
        """An event that was kept: ``event.table.body`` and ``event.data``."""
        self._tables[data[19:25]] = self._table(table)
        event = self._rows(Header._make(_HEADER.unpack_from(data)), data)
        assert event is not None
        return event

    def _rows(self, header: Header, data: bytes) -> Rows | None:
        change, version, is_compressed = _ROWS[header.type]
        table_id, flags = data[19:25], data[25]
        at = 19 + self._head_size(header.type, 8 if version == 1 else 10)
        if version == 2:
            # The size of what partitions and clusters add includes its own two bytes.
            at += int.from_bytes(data[at - 2 : at], "little") - 2
        table = self._tables.get(table_id)
        # What is between the head and the rows is the same in most events of a table.
        known = table and table.last_readers.get(header.type)
        if table is None or not known or not data.startswith(known[0], at):
            if table is None and table_id == _NO_TABLE and not Fields(data, at).length():
                # Only says that a statement ends, for tables that are not copied.
                return None
            if table is None:
                raise CorruptEventError(
                    f"rows of table {int.from_bytes(table_id, 'little')} come before its description"
                )
            known = table.last_readers[header.type] = _rows_reader(table, header.type, data, at)
        columns, read = known
        start = at + len(columns)
        body, start = (_inflated(data[start:]), 0) if is_compressed else (data, start)
        logs_cascades = bool(flags & 0x10) and not self._is_mariadb
        return Rows(
            header, change, table, read(body, start, len(body)), data, not flags & 2, logs_cascades, header.start
        )

    def _unpack(self, whole: Header, data: bytes) -> list[Event]:
        """The events of a transaction that MySQL has compressed as a whole. In the file they all end together."""
        fields = Fields(data, 19)
        algorithm = 0
        while kind := fields.length():
            value = Fields(fields.take(fields.length()))
            if kind == 2:
                algorithm = value.length()
        if algorithm not in (0, 255):
            raise UnsupportedEventError(f"a transaction is compressed with the unknown algorithm {algorithm}")
        packed = fields.take(fields.left)
        try:
            content = packed if algorithm == 255 else bytes(cramjam.zstd.decompress(packed))
        except cramjam.DecompressionError as error:
            raise CorruptEventError(f"a compressed transaction is damaged: {error}") from error
        events = []
        at = 0
        while at < len(content):
            header = Header._make(_HEADER.unpack_from(content, at))
            if header.size < _HEADER.size or at + header.size > len(content):
                raise CorruptEventError("a compressed transaction is damaged: an event has a wrong size")
            event = self._event(header._replace(position=whole.position), content[at : at + header.size])
            if isinstance(event, Rows):
                event.offset = whole.start
            if event is not None:
                events.append(event)
            at += header.size
        return events


def _rows_reader(table: Table, kind: int, data: bytes, at: int) -> tuple[bytes, Reader]:
    """The bytes at ``at`` that say which columns the rows of an event have, and the function that reads such rows."""
    fields = Fields(data, at)
    count = fields.length()
    if count != len(table.columns):
        raise CorruptEventError(f"{table.schema}.{table.name} has {len(table.columns)} columns, its rows {count}")
    images = [fields.take((count + 7) // 8) for _ in range(2 if _ROWS[kind][0] is Change.UPDATE else 1)]
    return data[at : fields.at], rows_reader(table, images, is_partial=kind == _PARTIAL_UPDATE)


def _mysql_start(header: Header, data: bytes) -> TransactionStart:
    committed_at = None
    if len(data) >= 68:
        # The highest bit says that the time of the first commit follows.
        committed_at = int.from_bytes(data[61:68], "little") & (1 << 55) - 1
    gtid = None
    if header.type == _GTID:
        gtid = f"{_server_uuid(data[20:36])}:{int.from_bytes(data[36:44], 'little')}"
    return TransactionStart(header, gtid, committed_at_us=committed_at)


@lru_cache(64)
def _server_uuid(data: bytes) -> str:
    return str(UUID(bytes=data))


def _xa_name(data: bytes, at: int) -> str:
    """The name of an XA transaction as it is in statements."""
    kind, first, second = struct.unpack_from("<IBB", data, at)
    name = data[at + 6 : at + 6 + first + second]
    return f"X'{name[:first].hex()}',X'{name[first:].hex()}',{kind}"


def _second_heartbeat(header: Header, data: bytes) -> Heartbeat:
    fields = Fields(data, 19)
    file, position = "", header.position
    while fields.left and (kind := fields.length()):
        value = Fields(fields.take(fields.length()))
        if kind == 1:
            file = value.take(value.left).decode()
        elif kind == 2:
            position = value.length()
    return Heartbeat(header, file, position)


def _inflated(data: bytes) -> bytes:
    """What MariaDB has compressed with log_bin_compress."""
    if data[0] & 0xF0 != 0x80:
        raise CorruptEventError(f"compressed data begins with {data[0]}")
    return zlib.decompress(data[1 + (data[0] & 7) :])
