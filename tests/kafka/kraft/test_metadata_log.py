"""Reading KRaft's metadata log: snapshots, segments, what a kill leaves, and damage."""

from contextlib import suppress
from random import Random

import pytest

from corral.kafka.kraft import records as r
from corral.kafka.kraft.conversion import convert
from corral.kafka.kraft.metadata_log import read_metadata_log
from corral.system.errors import StorageError
from tests.support.fuzzing import damaged, seeds
from tests.support.kafka.kraft_logs import (
    NO_OPERATION,
    VERSION,
    acl,
    batch,
    change,
    config,
    topic,
    topic_id,
    value_of,
    voters,
    write_segment,
    write_snapshot,
)

BEGIN, END, ABORT = r.BeginTransactionRecord(), r.EndTransactionRecord(), r.AbortTransactionRecord()
USER = r.UserScramCredentialRecord(name="ann", mechanism=1, salt=b"s", stored_key=b"k", server_key=b"v", iterations=1)
EVERYTHING = [
    VERSION,
    *topic("t", (1, 2)),
    change("t", isr=[2], leader=2, eligible_leader_replicas=[1]),
    config(2, "t", "retention.ms", "5"),
    config(32, "g", "share.session.timeout.ms", "50000"),
    BEGIN,
    acl("t"),
    USER,
    END,
    r.ClientQuotaRecord(
        entity=[r.QuotaEntity(entity_type="user", entity_name="ann")], key="producer_byte_rate", value=9
    ),
    r.DelegationTokenRecord(owner="User:a", requester="User:a", token_id="x"),
    r.ProducerIdsRecord(broker_id=1, next_producer_id=2000),
    r.ClearElrRecord(),
    NO_OPERATION,
]


def names(directory):
    return [each.name for each in read_metadata_log(directory).image.topics.values()]


def test_bytes_that_kafka_wrote():
    stop = "010502 00000000 60c40439ef214b848e44209d031e7700 04 000101 0104ffffffff 06050200000001 07050200000001"
    record = r.decode_record(bytes.fromhex(stop))
    assert (record.isr, record.leader, record.replicas) == ([], -1, None)
    assert record.eligible_leader_replicas == record.last_known_elr == [1]


def test_only_a_change_with_a_leader_raises_the_epoch(tmp_path):
    changes = [change("t", isr=[1]), change("t", leader=1), change("t", leader=-1, eligible_leader_replicas=[1])]
    write_segment(tmp_path, [*topic("t", (1, 2), leader_epoch=7), *changes, r.ClearElrRecord(topic_name="other")])
    partition = read_metadata_log(tmp_path).image.topics[topic_id("t")].partitions[0]
    assert (partition.leader_epoch, partition.isr, partition.eligible_leader_replicas) == (9, [1], [1])


def test_removals(tmp_path):
    removals = [
        r.RemoveTopicRecord(topic_id=topic_id("t")),
        config(32, "g", "share.session.timeout.ms", None),
        r.RemoveAccessControlEntryRecord(id=topic_id("t")),
        r.RemoveUserScramCredentialRecord(name="ann", mechanism=1),
        r.ClientQuotaRecord(entity=EVERYTHING[10].entity, key="producer_byte_rate", remove=True),
        r.RemoveDelegationTokenRecord(token_id="x"),
    ]
    write_segment(tmp_path, [*EVERYTHING, *removals])
    image = read_metadata_log(tmp_path).image
    features = {"/config", "/config/features", "/config/features/<default>"}
    assert convert(image).znodes.keys() - features == {"/latest_producer_id_block"}
    assert not any(image.configs.values())


def test_the_log_continues_the_newest_snapshot(tmp_path):
    write_snapshot(tmp_path, [VERSION, *topic("old")], 3)
    write_snapshot(tmp_path, [voters({1: 5}), VERSION, *topic("kept")], 12, epoch=2)
    (tmp_path / "__cluster_metadata-0" / f"{99:020}-{2:010}123.checkpoint.part").write_bytes(b"unfinished")
    write_segment(tmp_path, [b"never read"], 0)
    write_segment(tmp_path, [*topic("covered"), *topic("new")], 10, epoch=2)
    write_segment(tmp_path, [voters({1: 5, 2: 6})], 14, epoch=3)
    log = read_metadata_log(tmp_path)
    assert names(tmp_path) == ["kept", "new"]
    assert log.end == (3, 15)
    assert log.voters({9: ("static", 1)}) == ((1, "127.0.0.1", 5), (2, "127.0.0.1", 6))


def test_a_fetched_snapshot_replaces_a_diverged_log(tmp_path):
    write_segment(tmp_path, [NO_OPERATION, NO_OPERATION, *topic("uncommitted")], epoch=1)
    write_snapshot(tmp_path, [VERSION, *topic("t")], 2, epoch=2)
    assert (names(tmp_path), read_metadata_log(tmp_path).end) == (["t"], (2, 2))


def test_what_was_formatted_counts_only_until_the_log_has_it(tmp_path):
    write_snapshot(tmp_path, [voters({1: 5}), VERSION, USER], 0, epoch=0)
    assert read_metadata_log(tmp_path).image.credentials
    write_segment(tmp_path, [VERSION])
    image = read_metadata_log(tmp_path).image
    assert not image.credentials
    assert image.voters


def test_only_committed_transactions_take_effect(tmp_path):
    write_segment(tmp_path, [BEGIN, *topic("a"), END, BEGIN, *topic("b"), ABORT, *topic("c"), BEGIN, *topic("d")])
    assert names(tmp_path) == ["a", "c"]


@pytest.mark.parametrize("tail", [batch(VERSION, 2)[:30], batch(VERSION, 2)[:-1], bytes(5000)], ids=len)
def test_a_torn_last_batch_is_ignored(tmp_path, tail):
    path = write_segment(tmp_path, topic("t"))
    path.write_bytes(path.read_bytes() + tail)
    log = read_metadata_log(tmp_path)
    assert (log.end, log.torn_bytes) == ((1, 2), len(tail))


@pytest.mark.parametrize(
    ("record", "message"),
    [
        (bytes([1, 30, 0, 0]), "record type 30, version 0"),
        (bytes([1, 2, 1, 0]), "record type 2, version 1"),
        (bytes([1, 0, 5, 0]), "record type 0, version 5"),
        (bytes([2, 2, 0, 0]), "frame version 2"),
        (value_of(VERSION) + b"x", "1 bytes follow"),
        (change("none"), "does not exist"),
        (END, "none has begun"),
    ],
)
def test_a_record_that_is_not_understood_is_refused(tmp_path, record, message):
    write_segment(tmp_path, [record])
    with pytest.raises(StorageError, match=message):
        read_metadata_log(tmp_path)


def test_missing_records_are_refused(tmp_path):
    write_segment(tmp_path, topic("t"), 5)
    with pytest.raises(StorageError, match="from offset 0 on are missing"):
        read_metadata_log(tmp_path)
    snapshot = write_snapshot(tmp_path, [VERSION], 5)
    assert names(tmp_path) == ["t"]
    snapshot.write_bytes(batch(VERSION, 0))
    with pytest.raises(StorageError, match="snapshot is damaged or incomplete"):
        read_metadata_log(tmp_path)


def test_no_damaged_byte_changes_the_result_silently(tmp_path):
    path = write_segment(tmp_path, [*topic("t"), acl("t"), NO_OPERATION])
    intact, expected = path.read_bytes(), read_metadata_log(tmp_path).image
    for position in range(len(intact)):
        path.write_bytes(intact[:position] + bytes([intact[position] ^ 0x41]) + intact[position + 1 :])
        with suppress(StorageError):
            assert read_metadata_log(tmp_path).image == expected, position


def test_fuzzed_records_and_files_are_read_or_refused(tmp_path):
    outcomes = set()
    for seed in seeds(600):
        random = Random(seed)
        values = [value_of(record) for record in EVERYTHING]
        index = random.randrange(len(values))
        values[index] = damaged(random, bytes(values[index]), random.choice((0, 3)))
        path = write_segment(tmp_path, values)
        if seed % 4 == 0:
            path.write_bytes(damaged(random, path.read_bytes(), 0))
        try:
            convert(read_metadata_log(tmp_path).image)
            outcomes.add("read")
        except StorageError:
            outcomes.add("refused")
    assert outcomes == {"read", "refused"}
