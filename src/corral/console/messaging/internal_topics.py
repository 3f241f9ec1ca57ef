"""The records that brokers keep for themselves, in words: committed offsets, groups, transactions, share groups."""

from __future__ import annotations

import re
import struct
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from corral.kafka.groups.records import decode_record
from corral.kafka.groups.share import stored as share_stored
from corral.kafka.protocol.messages.consumer_protocol import ConsumerProtocolAssignment, ConsumerProtocolSubscription
from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.protocol.schema import Message, Struct
from corral.kafka.transactions import stored as transactions

if TYPE_CHECKING:
    from corral.kafka.records.batch import Record

OFFSETS: Final = "__consumer_offsets"
TRANSACTIONS: Final = "__transaction_state"
SHARE_STATE: Final = "__share_group_state"

_INT16: Final = struct.Struct(">h")
_MARKER: Final = struct.Struct(">hh")
_SHARE_TYPES: Final[dict[int, tuple[type[Message], type[Message]]]] = {
    0: (share_stored.ShareSnapshotKey, share_stored.ShareSnapshotValue),
    1: (share_stored.ShareUpdateKey, share_stored.ShareUpdateValue),
}
_TRANSACTION_STATES: Final = (
    "empty",
    "ongoing",
    "prepare commit",
    "prepare abort",
    "complete commit",
    "complete abort",
    "dead",
    "prepare epoch fence",
)
_DELIVERY_STATES: Final = {0: "available", 1: "acquired", 2: "acknowledged", 4: "archived"}
_NESTED: Final[dict[str, type[Message]]] = {
    "subscription": ConsumerProtocolSubscription,
    "assignment": ConsumerProtocolAssignment,
    "metadata": ConsumerProtocolSubscription,
}
"""Fields in which members of classic groups have put messages of their own."""


def read_internal(topic: str, record: Record) -> tuple[Any, Any] | None:
    """Key and value as objects for JSON, or None if it is not such a record."""
    if record.key is None or len(record.key) < _INT16.size:
        return None
    try:
        if topic == OFFSETS:
            found = decode_record(record.key, record.value)
        elif topic == TRANSACTIONS:
            found = _decode(transactions.TransactionLogKey, transactions.TransactionLogValue, record)
        elif topic == SHARE_STATE:
            types = _SHARE_TYPES.get(_INT16.unpack_from(record.key)[0])
            found = types and _decode(*types, record)
        else:
            return None
    except ProtocolError:
        return None
    if found is None:
        return None
    key, value = found
    name = re.sub(r"(?<!^)(?=[A-Z])", " ", type(key).__name__.removesuffix("Key")).lower()
    return {"type": name, **_plain(key)}, None if value is None else _plain(value)


def _decode(key: type[Message], value: type[Message], record: Record) -> tuple[Message, Message | None]:
    assert record.key is not None
    decoded = key.decode(record.key, 0, _INT16.size)
    if record.value is None:
        return decoded, None
    if len(record.value) < _INT16.size:
        raise ProtocolError("the value has no version")
    return decoded, value.decode(record.value, _INT16.unpack_from(record.value)[0], _INT16.size)


def read_marker(record: Record) -> str:
    """What a marker says about its transaction."""
    if record.key is None or len(record.key) < _MARKER.size:
        return "marker"
    _, kind = _MARKER.unpack_from(record.key)
    return {0: "transaction aborted", 1: "transaction committed"}.get(kind, f"marker of type {kind}")


def _plain(message: Struct) -> dict[str, Any]:
    return {name: _show(name, getattr(message, name)) for name in message._fields}


def _show(name: str, value: Any) -> Any:
    if isinstance(value, Struct):
        return _plain(value)
    if isinstance(value, list):
        return [_show(name, each) for each in value]
    if isinstance(value, bytes):
        return _show_bytes(name, value)
    if isinstance(value, int) and value > 0 and ("timestamp" in name or name.endswith("_time")):
        return datetime.fromtimestamp(value / 1000, UTC).isoformat(timespec="milliseconds")
    if name == "transaction_status" and 0 <= value < len(_TRANSACTION_STATES):
        return _TRANSACTION_STATES[value]
    if name == "delivery_state":
        return _DELIVERY_STATES.get(value, value)
    return value


def _show_bytes(name: str, value: bytes) -> Any:
    nested = _NESTED.get(name)
    if nested is not None and len(value) > _INT16.size:
        try:
            version = min(_INT16.unpack_from(value)[0], nested.VERSIONS[-1])
            return _plain(nested.decode(value, version, _INT16.size))
        except ProtocolError:
            pass
    return value.hex()
