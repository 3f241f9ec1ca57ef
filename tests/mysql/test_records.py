"""Records have Debezium's values and headers, and are read back."""

from __future__ import annotations

import json
import struct
from datetime import timedelta
from decimal import Decimal

import pytest

from corral.mysql.binlog.events import Change, Header, Rows, Transaction
from corral.mysql.binlog.rows import ABSENT
from corral.mysql.binlog.tables import Column, Kind, Table
from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.record_rows import ImageReader
from corral.mysql.pipeline.time_units import UnitCheck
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


def test_an_old_task_keeps_its_keys_or_says_that_it_cannot(caplog: pytest.LogCaptureFixture) -> None:
    def key(text: bytes) -> bytes | None:
        event = Rows(Header(5, 0, 0, 0, 0, 0), Change.INSERT, table, [(0.10000000149011612, "0000-00-00", text)], b"")
        return encoder.records(event, Transaction("0-1-2", "f"))[0][0]

    columns = (
        Column(4, b"", Kind.FLOAT, name="f"),
        Column(10, b"", Kind.DATE, name="d", is_nullable=False),
        Column(15, b"", Kind.STRING, name="s"),
    )
    table = Table("a", "t", columns, (0, 1, 2))
    encoder = RecordEncoder(table, "fds", "p", lambda _: lambda data: data.decode("cp850"), has_old_keys=True)
    assert (key(b"a"), caplog.text) == (b'{"f":0.10000000149011612,"d":null,"s":"a"}', "")
    key(b"\x82")
    assert "a.t.s wrongly" in caplog.text


@pytest.mark.parametrize(
    ("micros", "numbers", "outcome"),
    [
        (1, [0, 1_700_000_000_000_000, 10**6], "silent"),
        (1000, [0, 1_700_000_000_000, -(10**12)], "silent"),
        (1, [1_700_000_000_000], "milliseconds"),
        (1, [253_402_214_400_000], "milliseconds"),
        (1000, [19_675], "days"),
        (1000, [1_700_000_000_000_000], "microseconds"),
        # Birthdays in 1970 and 1975, and a column that has proven its unit.
        (1, [1_728_000_000_000], "warns"),
        (1000, [157_766_400_000_000], "warns"),
        (1, [1_700_000_000_000_000, 1_700_000_000_000], "warns"),
    ],
)
def test_a_time_in_another_unit_is_noticed(
    micros: int, numbers: list[int], outcome: str, caplog: pytest.LogCaptureFixture
) -> None:
    check = UnitCheck("t.c", timedelta(microseconds=micros), lambda _: False).check
    if outcome in ("silent", "warns"):
        for number in numbers:
            check(number)
        assert bool(caplog.text) == (outcome == "warns")
        return
    with pytest.raises(ValueError, match=f"seems to count {outcome}"):
        check(*numbers)
    if outcome != "microseconds":
        # A person has written the row.
        UnitCheck("t.c", timedelta(microseconds=micros), lambda _: True).check(*numbers)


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
