"""Records have Debezium's values and headers."""

from __future__ import annotations

import json
import struct

from corral.mysql.binlog.events import Change, Header, Rows
from corral.mysql.binlog.tables import Column, Kind, Table
from corral.mysql.binlog.tracker import Transaction
from corral.mysql.sinks.change_records import RecordEncoder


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
