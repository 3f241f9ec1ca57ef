"""Keys go to the partitions that other clients choose."""

from hypothesis import given, settings
from hypothesis import strategies as st
from kafka.partitioner import murmur2

from corral.kafka.records.partitioner import partition_for_key


@settings(derandomize=True)
@given(st.binary(max_size=40), st.integers(1, 1000))
def test_as_kafka_python(key, count):
    assert partition_for_key(key, count) == (murmur2(key) & 0x7FFFFFFF) % count
