"""Changed rows as records, in the form that consumers of Debezium's MySQL connector read (JSON without schemas)."""

from __future__ import annotations

import base64
import json
import struct
import time
from contextlib import suppress
from datetime import date, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from corral.mysql.binlog.rows import ABSENT
from corral.mysql.binlog.tables import BINARY, Kind
from corral.mysql.errors import ReplicationError
from corral.version import __version__

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from corral.mysql.binlog.events import Rows
    from corral.mysql.binlog.rows import Row
    from corral.mysql.binlog.tables import Column, Table

Decode: TypeAlias = "Callable[[bytes, int | None], str]"

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - values without a time zone are compared with it


class Record(NamedTuple):
    """A record for the topic of a table."""

    key: bytes | None
    """None if the table has no primary key."""
    value: bytes | None
    """None is a tombstone: compaction may forget the key."""
    headers: tuple[tuple[str, bytes | None], ...] = ()


def change_records(
    event: Rows,
    origin: Mapping[str, Any],
    decode: Decode,
    *,
    is_snapshot: bool = False,
    hidden: frozenset[str] = frozenset(),
    names: Mapping[str, str] | None = None,
) -> Iterator[Record]:
    """The records for an event.

    Args:
        event: the change.
        origin: completes the field ``source``.
        decode: gives the text of a string with a collation.
        is_snapshot: whether the snapshot has read the rows.
        hidden: columns that are left out.
        names: what columns are called in the records, if not as at the source, by their names in small letters.
    """
    table = event.table
    if not table.is_named:
        raise ReplicationError(
            "topics need the names of columns in the log: set binlog_row_metadata=FULL at the source"
        )
    labels = column_labels(table, hidden, names or {})
    key_labels = [labels[index] for index in table.primary_key or ()]
    if None in key_labels:
        raise ReplicationError(f"a column of the primary key of {table.schema}.{table.name} cannot be hidden")
    source = {
        "version": __version__,
        "connector": "mysql",
        "ts_ms": event.header.timestamp * 1000,
        "ts_us": event.header.timestamp * 10**6,
        "ts_ns": event.header.timestamp * 10**9,
        "snapshot": "true" if is_snapshot else "false",
        "db": table.schema,
        "table": table.name,
        "server_id": event.header.server_id,
        "pos": event.header.position,
        "thread": None,
        "query": None,
        **origin,
    }
    for number, (before, after) in enumerate(event.images):
        images = [_image(table.columns, labels, row, decode) for row in (before, after)]
        keys = [_key(key_labels, image) for image in images]
        envelope = {"before": images[0], "after": images[1], "source": source | {"row": number}}
        if before is not None and after is not None and keys[0] != keys[1]:
            # For consumers that go by the key these are two rows.
            new_key, old_key = (("__debezium.newkey", keys[1]),), (("__debezium.oldkey", keys[0]),)
            yield Record(keys[0], _value(envelope | {"after": None}, "d"), new_key)
            yield Record(keys[0], None, new_key)
            yield Record(keys[1], _value(envelope | {"before": None}, "c"), old_key)
            continue
        operation = "r" if is_snapshot else "c" if before is None else "d" if after is None else "u"
        key = keys[0] if after is None else keys[1]
        yield Record(key, _value(envelope, operation))
        if after is None and key is not None:
            yield Record(key, None)


def column_labels(table: Table, hidden: frozenset[str], names: Mapping[str, str]) -> list[str | None]:
    """The name of each column in records; None if it is hidden."""
    return [
        None if column.name in hidden else names.get(str(column.name).lower(), str(column.name))
        for column in table.columns
    ]


def _value(envelope: dict[str, Any], operation: str) -> bytes:
    now = time.time_ns()
    times = {"ts_ms": now // 10**6, "ts_us": now // 10**3, "ts_ns": now}
    return _json(envelope | {"op": operation, **times, "transaction": None})


def _json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


def _key(labels: Sequence[str | None], image: dict[str, Any] | None) -> bytes | None:
    if not labels or image is None:
        return None
    return _json({label: image.get(str(label)) for label in labels})


def _image(
    columns: tuple[Column, ...],
    labels: Sequence[str | None],
    row: Row | None,
    decode: Decode,
) -> dict[str, Any] | None:
    if row is None:
        return None
    return {
        label: None if value is None else _converted(column, value, decode)
        for column, label, value in zip(columns, labels, row, strict=True)
        if value is not ABSENT and label is not None
    }


def _converted(column: Column, value: Any, decode: Decode) -> Any:
    kind = column.kind
    if kind is Kind.STRING:
        if column.collation == BINARY:
            return base64.b64encode(value).decode()
        return decode(value, column.collation)
    if kind is Kind.DECIMAL:
        return f"{value:f}"
    if kind in (Kind.ENUM, Kind.SET):
        members = [decode(member, column.collation) for member in column.members or ()]
        if kind is Kind.ENUM:
            return members[value - 1] if value else ""
        return ",".join(member for bit, member in enumerate(members) if value >> bit & 1)
    if kind is Kind.BITS:
        bits = column.metadata[0] + 8 * column.metadata[1]
        return bool(value) if bits == 1 else base64.b64encode(value.to_bytes((bits + 7) // 8, "little")).decode()
    if kind is Kind.GEOMETRY:
        return {"wkb": base64.b64encode(value[4:]).decode(), "srid": int.from_bytes(value[:4], "little") or None}
    if kind is Kind.VECTOR:
        return [_float32(number) for (number,) in struct.iter_unpack("<f", value)]
    if kind in _MOMENTS:
        moment = _moment(column, value)
        if moment is None and not column.is_nullable:
            return "1970-01-01T00:00:00Z" if kind is Kind.TIMESTAMP else 0
        return moment
    return _float32(value) if kind is Kind.FLOAT else value


def _float32(value: float) -> float:
    """The shortest decimal that is the same FLOAT."""
    exact = struct.pack("<f", value)
    for digits in range(6, 10):
        short = float(f"{value:.{digits}g}")
        with suppress(OverflowError):
            if struct.pack("<f", short) == exact:
                return short
    return value


_MOMENTS: Final = (Kind.DATE, Kind.TIME, Kind.DATETIME, Kind.TIMESTAMP)


def _moment(column: Column, value: str) -> int | str | None:
    """A date or a time. Those that no calendar has, such as 0000-00-00, are None."""
    if column.kind is Kind.TIME:
        hours, minutes, seconds = value.lstrip("-").split(":")
        whole, _, fraction = seconds.partition(".")
        micros = (int(hours) * 3600 + int(minutes) * 60 + int(whole)) * 1_000_000 + int(fraction.ljust(6, "0"))
        return -micros if value.startswith("-") else micros
    try:
        if column.kind is Kind.DATE:
            return (date.fromisoformat(value) - _EPOCH.date()).days
        moment = datetime.fromisoformat(value)
    except ValueError:
        return None
    if column.kind is Kind.TIMESTAMP:
        return f"{value.replace(' ', 'T')}Z"
    passed = moment - _EPOCH
    micros = (passed.days * 86400 + passed.seconds) * 1_000_000 + passed.microseconds
    digits = column.metadata[0] if column.metadata else 0
    return micros if digits > 3 else micros // 1000
