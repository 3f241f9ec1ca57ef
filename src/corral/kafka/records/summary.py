"""Parses every record of a batch, and keeps what the rules of a topic ask about.

``native/records/records.c`` does the same, about a hundred times as fast.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, TypeAlias

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import CODEC_MASK, HEADER_BYTES, LOG_APPEND_TIME, NO_TIMESTAMP, BatchHeader, read_varint
from corral.kafka.records.budget import Budget
from corral.kafka.records.compression import decompress_view
from corral.system.disk.filesystem import Data
from corral.system.native import NATIVE

Summary: TypeAlias = tuple[int, int, bool, bool]
"""The largest timestamp (at least -1), the smallest one other than -1, whether all records have keys, and whether the
offset deltas are 0, 1, 2 and so on."""

PARSE_NS: Final = 100 if NATIVE is None else 3
"""The worst cost of parsing one byte of records."""
_QUICK_BYTES: Final = 4096 if NATIVE is None else 2 << 20
_LONG_MAX: Final = 2**63 - 1
_INT_BYTES_MAX: Final = 5
_TURN_BYTES: Final = 32 * 1024
"""After parsing this much, a thread offers the GIL to the event loop, which would otherwise wait 5 ms for it."""


def summarize(data: Data, count: int, base_timestamp: int, budget: Budget) -> Summary:
    """Parse ``count`` uncompressed records, which must fill the data. Raises ProtocolError, OverBudgetError."""
    budget.spend(len(data) * PARSE_NS)
    summary = _summarize(data, count, base_timestamp)
    if summary is None:
        raise ProtocolError(f"the batch does not consist of {count} well-formed records")
    return summary


def largest_record_timestamp(batch: Data, header: BatchHeader, budget: Budget) -> int:
    """What the header of a batch should have as its largest timestamp. Raises ProtocolError, OverBudgetError."""
    if header.has_log_append_time or not header.record_count:
        return header.max_timestamp
    data = decompress_view(header.codec, memoryview(batch)[HEADER_BYTES:], budget)
    return summarize(data, header.record_count, header.base_timestamp, budget)[0]


def has_right_timestamp(batch: memoryview, header: BatchHeader) -> bool:
    """Whether a header has the largest timestamp of its records; False, too, if finding that out takes long."""
    if header.attributes & LOG_APPEND_TIME:
        return True
    if header.attributes & CODEC_MASK or len(batch) > _QUICK_BYTES:
        return False
    summary = _summarize(batch[HEADER_BYTES:], header.record_count, header.base_timestamp)
    return summary is not None and summary[0] == header.max_timestamp


def summarize_in_python(data: Data, count: int, base_timestamp: int) -> Summary | None:
    """The reference for the C extension. None if the records are not well-formed."""
    largest, smallest = NO_TIMESTAMP, _LONG_MAX
    has_keys = is_sequential = True
    position = 0
    pause_at = _TURN_BYTES
    try:
        for index in range(count):
            length, position = _read_int(data, position)
            end = position + length
            # One byte of attributes is not used.
            delta, position = read_varint(data, position + 1)
            timestamp = base_timestamp + delta
            if not (-_LONG_MAX - 1 <= delta <= _LONG_MAX and -_LONG_MAX - 1 <= timestamp <= _LONG_MAX):
                return None
            if timestamp > largest:
                largest = timestamp
            if timestamp < smallest and timestamp != NO_TIMESTAMP:
                smallest = timestamp
            offset_delta, position = _read_int(data, position)
            is_sequential = is_sequential and offset_delta == index
            size, position = _read_int(data, position)
            if size < 0:
                has_keys = False
            else:
                position += size
            size, position = _read_int(data, position)
            headers, position = _read_int(data, position + size if size > 0 else position)
            for _ in range(headers):
                size, position = _read_int(data, position)
                if size < 0:
                    return None
                size, position = _read_int(data, position + size)
                position += max(size, 0)
            if headers < 0 or position != end:
                return None
            if position > pause_at:
                time.sleep(0)
                pause_at = position + _TURN_BYTES
    except (IndexError, ProtocolError):
        return None
    return (largest, smallest, has_keys, is_sequential) if position == len(data) and count >= 0 else None


def _read_int(data: Data, position: int) -> tuple[int, int]:
    """A signed varint of 32 bits, and the position after it. Java's client refuses a longer one."""
    byte = data[position]
    if byte < 0x80:
        return (byte >> 1) ^ -(byte & 1), position + 1
    value, after = read_varint(data, position)
    if after - position > _INT_BYTES_MAX or not -(2**31) <= value < 2**31:
        raise ProtocolError("a number in a record has more than 32 bits")
    return value, after


_summarize: Final[Callable[[Data, int, int], Summary | None]] = (
    summarize_in_python if NATIVE is None else NATIVE.summarize_records
)
