"""Records have Debezium's values and headers, and are read back."""

from __future__ import annotations

import json
import struct
import time
from datetime import timedelta
from decimal import Decimal

import pytest

from corral.mysql.binlog.events import Change, Header, Rows, Transaction
from corral.mysql.binlog.rows import ABSENT
from corral.mysql.binlog.tables import Column, Kind, Table
from corral.mysql.errors import ReplicationError
from corral.mysql.pipeline.ambiguous_values import Base64Check, DatetimeCheck, TimeCheck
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
        # The source's column has lost its microseconds.
        (1, [1_700_000_000_000_000, 1_700_000_000_000, 1_700_000_001_000], "milliseconds"),
    ],
)
def test_a_time_in_another_unit_is_noticed(
    micros: int, numbers: list[int], outcome: str, caplog: pytest.LogCaptureFixture
) -> None:
    check = DatetimeCheck("t.c", lambda _: False, timedelta(microseconds=micros))
    for number in numbers[:-1]:
        check(number)
    if outcome in ("silent", "warns"):
        check(numbers[-1])
        assert bool(caplog.text) == (outcome == "warns")
        return
    with pytest.raises(ValueError, match=f"seems to count {outcome}"):
        check(numbers[-1])
    if outcome != "microseconds":
        # A person has written the row.
        DatetimeCheck("t.c", lambda _: True, timedelta(microseconds=micros))(numbers[-1])


def test_a_value_that_proves_its_form_excuses_only_the_doubts_that_chance_explains() -> None:
    datetime = DatetimeCheck("t.c", lambda _: False, timedelta(microseconds=1))
    for check, proof, excused, refused in (
        (datetime, 1_700_000_000_000_000, 1_700_000_000_000, int(time.time()) * 1000 + 1),
        (Base64Check("t.c", lambda _: False), "AQI=", "0102", "0102030405060708"),
        (TimeCheck("t.c", lambda _: False), 3600 * 10**6, 45_296_000, None),
    ):
        with pytest.raises(ValueError, match="seems to"):
            check(excused)
        for value in (None, proof, excused, proof):
            check(value)
        if refused:
            with pytest.raises(ValueError, match="seems to"):
                check(refused)


def test_digits_that_debezium_drops_or_adds() -> None:
    def read(kind: Kind, value: object, scale: int | None = None, name: str = "") -> object:
        table = Table("a", "t", (Column(0, b"", kind, name="v"),), None)
        return ImageReader(table, [{"field": "v", "name": name}], {"v": scale}).row({"v": value})[0]

    assert read(Kind.DECIMAL, 9999999999999.99, 2) == Decimal("9999999999999.99")
    with pytest.raises(ValueError, match=r"decimal\.handling\.mode=string"):
        read(Kind.DECIMAL, 1.2345678901234568e17, 2)
    assert read(Kind.TIME, 1001, 3, "org.apache.kafka.connect.data.Time") == "0:00:01.001000"
    with pytest.raises(ValueError, match="lacks the microseconds"):
        read(Kind.TIME, 1001, 6, "org.apache.kafka.connect.data.Time")
    kept = f'"\\"{2**70}",{2**63},{2**70 + 1},0.50000000000000000000,0.1234567890123456789'
    doubles = ",".join(str(Decimal(number)) for number in (1e100, 1e-5, -1e-10, 12345678.9))
    assert read(Kind.JSON, f"[{kept},{doubles}]") == f"[{kept},1e+100,1e-05,-1e-10,12345678.9]"


@pytest.mark.parametrize(
    ("kind", "schema", "value"),
    [
        (Kind.FLOAT, {}, 1.2345678901234),
        (Kind.DATE, {"name": "io.debezium.time.Timestamp"}, 1_700_000_000_000),
        (Kind.STRING, {"type": "bytes"}, "AQI="),
    ],
)
def test_a_column_that_only_the_source_has_altered(kind: Kind, schema: dict[str, str], value: object) -> None:
    table = Table("a", "t", (Column(0, b"", kind, name="v"),), None)
    with pytest.raises(ValueError, match="the source's type"):
        ImageReader(table, [{"field": "v", **schema}]).row({"v": value})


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
