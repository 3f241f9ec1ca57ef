"""Produce and Fetch are cut by hand: they must agree with the declared messages, which other programs agree with."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from corral.kafka.log.errors import RecordError
from corral.kafka.log.files import OpenFile
from corral.kafka.log.leader_epochs import LeaderEpochs
from corral.kafka.log.partition_log import PartitionLog
from corral.kafka.log.results import NOTHING, Slice
from corral.kafka.protocol.messages import data
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError
from corral.kafka.replication import fetch_messages
from corral.kafka.replication.partition import Partition
from corral.kafka.server.fetch import codec as fetch_codec
from corral.kafka.server.fetch.codec import FetchedPartition
from corral.kafka.server.produce import codec as produce_codec
from corral.kafka.server.produce.codec import PartitionResult
from corral.system.disk.filesystem import REAL

names = st.text(st.characters(codec="ascii", categories=["L", "N"]), min_size=1, max_size=300)
uuids = st.binary(min_size=16, max_size=16).filter(any)
int16s = st.integers(-(2**15), 2**15 - 1)
acks = st.sampled_from([-1, 0, 1, 2])
int32s = st.integers(-(2**31), 2**31 - 1)
int64s = st.integers(-(2**63), 2**63 - 1)
CONTENT = bytes(range(256)) * 300


@st.composite
def produce_requests(draw: st.DrawFn) -> tuple[int, data.ProduceRequest]:
    version = draw(st.sampled_from(data.ProduceRequest.VERSIONS))
    by_id = version >= produce_codec.TOPIC_IDS
    partitions = st.builds(
        data.PartitionProduceData,
        index=int32s,
        records=st.none() | st.integers(0, 70_000).map(lambda size: CONTENT[:size]),
    )
    topics = st.builds(
        data.TopicProduceData,
        name=st.just("") if by_id else names,
        topic_id=uuids if by_id else st.just(NO_UUID),
        partition_data=st.lists(partitions, min_size=1, max_size=3),
    )
    return version, data.ProduceRequest(
        transactional_id=draw(st.none() | names) if version >= 3 else None,
        acks=draw(acks),
        timeout_ms=draw(int32s),
        topic_data=draw(st.lists(topics, max_size=3)),
    )


@given(produce_requests())
def test_a_produce_request_is_read_as_declared(case: tuple[int, data.ProduceRequest]) -> None:
    version, request = case
    found = produce_codec.read_request(memoryview(b"head" + request.encode(version)), 4, version)
    assert (found.transactional_id, found.acks, found.timeout_ms) == (
        request.transactional_id,
        request.acks,
        request.timeout_ms,
    )
    assert [(each.topic, each.topic_id, each.partition, each.batch) for each in found.partitions] == [
        (topic.name, topic.topic_id, partition.index, partition.records)
        for topic in request.topic_data
        for partition in topic.partition_data
    ]


results = st.builds(
    PartitionResult,
    topic=names,
    topic_id=uuids,
    partition=int32s,
    error_code=st.sampled_from([0, 2, 87]),
    first_offset=int64s,
    append_time_ms=int64s,
    log_start_offset=int64s,
    message=st.none() | names,
    record_errors=st.lists(st.builds(RecordError, int32s, names), max_size=2).map(tuple),
)


@given(st.sampled_from(data.ProduceResponse.VERSIONS), st.lists(results, max_size=4), int32s)
def test_a_produce_response_is_written_as_declared(
    version: int, results: list[PartitionResult], throttle_ms: int
) -> None:
    out = bytearray()
    produce_codec.write_response(out, results, throttle_ms, version)
    response = data.ProduceResponse.decode(bytes(out), version)
    by_id = version >= produce_codec.TOPIC_IDS
    found = [
        (topic.topic_id if by_id else topic.name, partition.index, partition.error_code, partition.base_offset)
        for topic in response.responses
        for partition in topic.partition_responses
    ]
    assert found == [
        (each.topic_id if by_id else each.topic, each.partition, each.error_code, each.first_offset) for each in results
    ]
    assert response.throttle_time_ms == (throttle_ms if version >= 1 else 0)
    assert bytes(response.encode(version)) == bytes(out)


class RecordsFile:
    """A file that responses are sent from."""

    def __init__(self) -> None:
        with tempfile.NamedTemporaryFile(delete=False) as file:
            file.write(CONTENT)

        self.file = OpenFile(REAL, Path(file.name))
        Path(file.name).unlink()


RECORDS = RecordsFile().file
slices = st.just(NOTHING) | st.integers(1, 70_000).map(lambda size: Slice(RECORDS, 100, size))
fetched = st.builds(
    FetchedPartition,
    topic=names,
    topic_id=uuids,
    partition=int32s,
    error_code=int16s,
    high_watermark=int64s,
    last_stable_offset=int64s,
    log_start_offset=int64s,
    aborted=st.none() | st.lists(st.tuples(int64s, int64s), max_size=2),
    diverging_epoch=st.none() | st.tuples(int32s, int64s.filter(lambda offset: offset != -1)),
    records=slices,
    preferred_replica=int32s,
)


@given(st.sampled_from(data.FetchResponse.VERSIONS), st.lists(fetched, max_size=4), int32s, int16s, int32s)
def test_a_fetch_response_is_written_as_declared(
    version: int, partitions: list[FetchedPartition], throttle_ms: int, error_code: int, session_id: int
) -> None:
    parts = fetch_codec.build_response(
        b"head", partitions, version, throttle_ms=throttle_ms, error_code=error_code, session_id=session_id
    )
    whole = b"".join(
        os.pread(part.descriptor, part.size, part.position) if isinstance(part, Slice) else part for part in parts
    )
    assert int.from_bytes(whole[:4]) == len(whole) - 4
    response = data.FetchResponse.decode(whole, version, 8)
    by_id = version >= fetch_codec.TOPIC_IDS
    found = [
        (topic.topic_id if by_id else topic.topic, each.partition_index, each.error_code, each.high_watermark)
        for topic in response.responses
        for each in topic.partitions
    ]
    assert found == [
        (each.topic_id if by_id else each.topic, each.partition, each.error_code, each.high_watermark)
        for each in partitions
    ]
    assert [each.records for topic in response.responses for each in topic.partitions] == [
        CONTENT[100 : 100 + each.records.size] if each.records.size else b"" for each in partitions
    ]
    assert b"head" + bytes(response.encode(version)) == whole[4:]


@st.composite
def fetch_requests(draw: st.DrawFn) -> tuple[int, data.FetchRequest]:
    version = draw(st.sampled_from(data.FetchRequest.VERSIONS))
    by_id = version >= fetch_codec.TOPIC_IDS
    name = st.just("") if by_id else names
    topic_id = uuids if by_id else st.just(NO_UUID)
    partitions = st.builds(
        data.FetchPartition,
        partition=int32s,
        current_leader_epoch=int32s if version >= 9 else st.just(-1),
        fetch_offset=int64s,
        last_fetched_epoch=int32s if version >= 12 else st.just(-1),
        log_start_offset=int64s if version >= 5 else st.just(-1),
        partition_max_bytes=int32s,
        replica_directory_id=st.just(NO_UUID) | uuids if version >= 17 else st.just(NO_UUID),
    )
    topics = st.builds(data.FetchTopic, topic=name, topic_id=topic_id, partitions=st.lists(partitions, max_size=3))
    forgotten = st.builds(
        data.FetchForgottenTopic, topic=name, topic_id=topic_id, partitions=st.lists(int32s, max_size=3)
    )
    state = data.FetchReplicaState(replica_id=draw(int32s), replica_epoch=draw(int64s))
    return version, data.FetchRequest(
        replica_id=draw(int32s) if version < 15 else -1,
        replica_state=state if version >= 15 else data.FetchReplicaState(),
        max_wait_ms=draw(int32s),
        min_bytes=draw(int32s),
        max_bytes=draw(int32s) if version >= 3 else 0x7FFFFFFF,
        isolation_level=draw(st.integers(0, 1)) if version >= 4 else 0,
        session_id=draw(int32s) if version >= 7 else 0,
        session_epoch=draw(int32s) if version >= 7 else -1,
        topics=draw(st.lists(topics, max_size=3)),
        forgotten_topics_data=draw(st.lists(forgotten, max_size=2)) if version >= 7 else [],
        rack_id=draw(st.just("") | names) if version >= 11 else "",
    )


@given(fetch_requests())
def test_a_fetch_request_is_read_as_declared(case: tuple[int, data.FetchRequest]) -> None:
    version, request = case
    found = fetch_codec.read_request(memoryview(b"head" + request.encode(version)), 4, version)
    assert found == (
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.isolation_level,
        request.session_id,
        request.session_epoch,
        [
            (
                topic.topic,
                topic.topic_id,
                each.partition,
                each.fetch_offset,
                each.partition_max_bytes,
                each.current_leader_epoch,
                each.last_fetched_epoch,
                each.log_start_offset,
            )
            for topic in request.topics
            for each in topic.partitions
        ],
        [(topic.topic, topic.topic_id, each) for topic in request.forgotten_topics_data for each in topic.partitions],
        request.replica_id if version < 15 else request.replica_state.replica_id,
        request.replica_state.replica_epoch,
        request.rack_id,
    )


follower_versions = st.sampled_from(
    [each for each in data.FetchRequest.VERSIONS if each >= fetch_messages.FIRST_VERSION]
)
topic_keys = st.tuples(names, uuids)


def replica_at(index: int, leader_epoch: int, end_offset: int, last_epoch: int, start_offset: int) -> Partition:
    log = PartitionLog.__new__(PartitionLog)
    log.end_offset, log.start_offset = end_offset, start_offset
    log.leader_epochs = LeaderEpochs(Path(), entries=[(last_epoch, 0)])
    replica = Partition("", index, NO_UUID, log, 1)
    replica.leader_epoch = leader_epoch
    return replica


positions = st.builds(replica_at, int32s, int32s, int64s, int32s, int64s)


@given(
    follower_versions,
    st.builds(fetch_messages.Limits, int32s, int32s, int32s, int32s),
    st.tuples(int32s, int64s).filter(lambda replica: replica != (-1, -1)),
    st.tuples(int32s, int32s),
    st.dictionaries(topic_keys, st.lists(positions, max_size=3), max_size=3),
    st.dictionaries(topic_keys, st.lists(int32s, max_size=3), max_size=2),
)
def test_the_request_of_a_follower_is_written_as_declared(
    version: int,
    limits: fetch_messages.Limits,
    replica: tuple[int, int],
    session: tuple[int, int],
    wanted: dict[tuple[str, bytes], list[Partition]],
    forgotten: dict[tuple[str, bytes], list[int]],
) -> None:
    out = bytearray()
    fetch_messages.write_request(out, version, limits, replica, session, wanted, forgotten)
    by_id = version >= fetch_codec.TOPIC_IDS
    declared = data.FetchRequest(
        max_wait_ms=limits.max_wait_ms,
        min_bytes=limits.bytes_min,
        max_bytes=limits.bytes_max,
        session_id=session[0],
        session_epoch=session[1],
        topics=[
            data.FetchTopic(
                topic="" if by_id else name,
                topic_id=topic_id if by_id else NO_UUID,
                partitions=[
                    data.FetchPartition(
                        partition=each.index,
                        current_leader_epoch=each.leader_epoch,
                        fetch_offset=each.log.end_offset,
                        last_fetched_epoch=each.log.leader_epochs.latest,
                        log_start_offset=each.log.start_offset,
                        partition_max_bytes=limits.partition_bytes_max,
                    )
                    for each in of_topic
                ],
            )
            for (name, topic_id), of_topic in wanted.items()
        ],
        forgotten_topics_data=[
            data.FetchForgottenTopic(
                topic="" if by_id else name, topic_id=topic_id if by_id else NO_UUID, partitions=indexes
            )
            for (name, topic_id), indexes in forgotten.items()
        ],
    )
    if version >= 15:
        declared.replica_state = data.FetchReplicaState(replica_id=replica[0], replica_epoch=replica[1])
    else:
        declared.replica_id = replica[0]
    assert out == declared.encode(version)


@given(follower_versions, st.lists(fetched, max_size=4), int16s, int32s)
def test_a_follower_reads_what_a_leader_writes(
    version: int, partitions: list[FetchedPartition], error_code: int, session_id: int
) -> None:
    parts = fetch_codec.build_response(b"head", partitions, version, error_code=error_code, session_id=session_id)
    whole = b"".join(
        os.pread(part.descriptor, part.size, part.position) if isinstance(part, Slice) else part for part in parts
    )
    by_id = version >= fetch_codec.TOPIC_IDS
    answer = fetch_messages.read_response(memoryview(whole), 8, version)
    assert (answer.error_code, answer.session_id) == (error_code, session_id)
    assert answer.partitions == [
        (
            "" if by_id else each.topic,
            each.topic_id if by_id else NO_UUID,
            each.partition,
            each.error_code,
            each.high_watermark,
            each.log_start_offset,
            CONTENT[100 : 100 + each.records.size] if each.records.size else b"",
            each.diverging_epoch,
        )
        for each in partitions
    ]


@given(st.sampled_from(data.FetchRequest.VERSIONS), st.binary(max_size=60))
def test_garbage_raises_nothing_but_protocol_errors(version: int, garbage: bytes) -> None:
    for read in (fetch_codec.read_request, produce_codec.read_request, fetch_messages.read_response):
        try:
            read(memoryview(garbage), 0, version)
        except ProtocolError:
            continue
