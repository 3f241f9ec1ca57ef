"""Records have Debezium's values and headers, and are read back."""

from __future__ import annotations

import json
import struct
from decimal import Decimal

import pytest

from corral.mysql.binlog.events import Change, Header, Rows, Transaction
from corral.mysql.binlog.rows import ABSENT
from corral.mysql.binlog.tables import Column, Kind, Table
from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.record_rows import ImageReader
from corral.mysql.schema.selection import TableName
from corral.mysql.sinks.change_records import RecordEncoder
from corral.mysql.sinks.records import tables_from_json, tables_to_json
from corral.mysql.source.snapshot import TableState


def test_the_progress_of_a_snapshot_keeps_names_with_dots() -> None:
    tables = {TableName("example.com", "t"): TableState(), TableName("shop", "a.b"): TableState(copied=1)}
    assert tables_from_json(json.loads(json.dumps(tables_to_json(tables)))) == tables


def test_a_changed_key_and_unusual_values() -> None:
    columns = (
        Column(3, b"", Kind.INTEGER, name="id"),
        Column(4, b"", Kind.FLOAT, name="f"),
        Column(10, b"", Kind.DATE, name="required", is_nullable=False),
        Column(10, b"", Kind.DATE, name="optional"),
        Column(242, b"", Kind.VECTOR, name="v"),
    )
    values = (0.10000000149011612, "0000-00-00", "0000-00-00", struct.pack("<2f", 0.1, 3.4028234663852886e38))
    event = Rows(
        Header(5, 0, 0, 0, 0, 0), Change.UPDATE, Table("a", "t", columns, (0,)), [((1, *values), (2, *values))], b""
    )
    labels = [column.name for column in columns]
    encoder = RecordEncoder(event.table, labels, "p", lambda _: bytes.decode)
    deleted, tombstone, created = encoder.records(event, Transaction("0-1-2", "f"))
    assert deleted[2] == tombstone[2] == [("__debezium.newkey", b'{"id":2}')]
    assert created[2] == [("__debezium.oldkey", b'{"id":1}')]
    record = json.loads(created[1])
    assert record["after"] == {"id": 2, "f": 0.1, "required": 0, "optional": None, "v": [0.1, 3.4028235e38]}
    assert (record["source"]["ts_ns"], record["ts_us"] // 1000) == (5 * 10**9, record["ts_ms"])
    event.rows[0] = (1, *values), (2, ABSENT, *values[1:])
    with pytest.raises(ReplicationError, match="whose key has changed"):
        encoder.records(event, Transaction("0-1-3", "f"))


def test_images_in_debeziums_other_forms_are_read_by_their_schemas() -> None:
    columns = (
        Column(0, b"", Kind.DECIMAL, name="price"),
        Column(8, b"", Kind.INTEGER, name="large", unsigned=True),
        Column(0, b"\6", Kind.DATETIME, name="at"),
        Column(0, b"\0", Kind.TIMESTAMP, name="stamp"),
    )
    table = Table("a", "t", columns, None)
    fields = [
        {"field": "price", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
        {"field": "at", "name": "org.apache.kafka.connect.data.Timestamp"},
    ]
    image = {"price": "+y4=", "large": -1, "at": 1500, "stamp": "2020-01-01T02:00:00+02:00"}
    row = (Decimal("-12.34"), 2**64 - 1, "1970-01-01 00:00:01.500000", "2020-01-01 00:00:00")
    assert ImageReader(table, fields).row(image) == row
    with pytest.raises(ValueError, match="the column price"):
        ImageReader(table, ()).row(image)
