"""Message sets of Kafka before 0.11, as kafka-python writes them."""

import struct

import pytest
from kafka.record.legacy_records import LegacyRecordBatchBuilder

from corral.kafka.protocol.primitives import ProtocolError
from corral.kafka.records.batch import read_records
from corral.kafka.records.fetched import whole_batches
from corral.kafka.records.legacy import upgrade

PAIRS = [(b"k", b"first"), (None, b""), (b"gone", None)]


def read_message_set(data):
    data = upgrade(data)
    return [
        record for start, header in whole_batches(data) for record in read_records(data[start : start + header.size])
    ]


def message_set(magic, codec):
    builder = LegacyRecordBatchBuilder(magic, codec, batch_size=1 << 20)
    is_relative = magic and codec
    for number, (key, value) in enumerate(PAIRS):
        builder.append(number if is_relative else 40 + number, 1000 + number, key, value)
    data = builder.build()
    if codec:
        struct.pack_into(">q", data, 0, 42)  # as a broker does
    return bytes(data)


@pytest.mark.parametrize(("magic", "codec"), [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2), (1, 3)])
def test_records_are_read(magic, codec):
    expected = [(40 + n, 1000 + n if magic else -1, key, value, ()) for n, (key, value) in enumerate(PAIRS)]
    assert list(read_message_set(message_set(magic, codec))) == expected


def test_damage_is_refused():
    data = message_set(1, 1)
    for position in range(8, len(data)):
        assert not list(read_message_set(data[:position])), "a response may end within a message"
    for position in range(12, len(data)):
        with pytest.raises(ProtocolError):
            list(read_message_set(data[:position] + bytes([data[position] ^ 1]) + data[position + 1 :]))


def test_a_batch_that_is_shorter_than_its_header_is_refused():
    with pytest.raises(ProtocolError, match="impossible size 32"):
        read_message_set(struct.pack(">qiib15x", 0, 20, 0, 2))
