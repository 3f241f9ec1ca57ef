"""A backup that is called intact restores, and any other one says what it lacks."""

from __future__ import annotations

import asyncio
import stat

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

from corral.client import OPEN
from corral.kafka.admin.identity import Identity
from corral.kafka.admin.results import Results
from corral.kafka.client.reading import fetch
from corral.kafka.copying.client import run_with
from corral.kafka.copying.group_offsets import describe_unseen_groups, read_groups
from corral.kafka.copying.inventory import change_settings, describe_unseen
from corral.kafka.metadata.znodes import encode_cluster_id
from corral.kafka.records.batch import Record, build_batch
from corral.ops.backup import appending, plan, records, sequences, znodes
from corral.ops.backup.archive import BATCHES, COMPLETE, PLAIN_BATCHES, Archive, RecordObject
from corral.ops.backup.saving import Backup
from corral.subtrees.reading import Entry
from corral.testing import Broker, Server
from tests.support.kafka.random_cluster import (
    LIMIT_S,
    MONTH_AGO_MS,
    call,
    client_of,
    command,
    create_group,
    delete_records,
    delete_topic,
    settings_of,
)
from tests.support.move.virtual import Producer, virtual_commands
from tests.support.waiting import wait_until


@pytest.fixture
def brokers(world):
    with (
        virtual_commands(),
        Broker(log_cleaner_enable="false") as source,
        Broker(log_cleaner_enable="false") as target,
    ):
        yield source, target


def fill(broker, topic, values, **options):
    producer = Producer(broker)
    for value in values:
        producer.produce(topic, str(value), **options)
    producer.flush()


def values(broker, topic):
    return [record.value.decode() for record in broker.records(topic)]


def begin_backup(broker, topic, folder):
    """As if the command were killed after it has written the plan."""
    client = client_of(broker)
    job = Backup(str(folder), client, None, [topic] if topic else [])
    run_with(job.begin(LIMIT_S), client)
    return job


def test_records_that_are_deleted_during_a_backup_are_named(brokers, tmp_path):
    source, target = brokers
    source.create_topic("short")
    fill(source, "short", range(100))
    begin_backup(source, "short", tmp_path)
    delete_records(source, ("short", 0), 10)
    output = command("backup", tmp_path, "-b", source.address, status=3)
    assert "Saved 90 records" in output
    assert "Missing: short-0: offsets 0 to 9 were deleted before they were saved" in output
    assert "intact" not in output
    assert "offsets 0 to 9" in command("restore", tmp_path, "-b", target.address, "--yes", status=3)
    assert values(target, "short") == [str(number) for number in range(10, 100)]


def test_a_file_that_has_lost_its_content_is_saved_again(brokers, tmp_path):
    source = brokers[0]
    source.create_topic("torn")
    fill(source, "torn", range(10))
    command("backup", tmp_path, "-b", source.address, "--topic", "torn")
    (tmp_path / "complete.json").unlink()
    next(tmp_path.rglob("*.zst")).write_bytes(b"")
    assert "Saved 10 records" in command("backup", tmp_path, "-b", source.address)
    # The object before it is gone.
    (tmp_path / "complete.json").unlink()
    next(tmp_path.rglob("*.zst")).rename(tmp_path / RecordObject("torn", 0, range(5, 10), BATCHES).name)
    assert "Saved 10 records" in command("backup", tmp_path, "-b", source.address)


@pytest.mark.parametrize("origin", ["partition", "backup"])
def test_a_file_from_elsewhere_is_damage_in_an_unfinished_backup(brokers, tmp_path, origin):
    topic = f"swapped-{origin}"
    for index, broker in enumerate(brokers):
        broker.create_topic(topic, 2)
        for partition in range(2):
            fill(broker, topic, [(index, partition)], partition=partition)
        command("backup", tmp_path / str(index), "-b", broker.address, "--topic", topic)
    own, neighbour, foreign, _ = sorted(tmp_path.rglob("*.zst"))
    (tmp_path / "0" / COMPLETE).unlink()
    own.write_bytes((neighbour if origin == "partition" else foreign).read_bytes())
    backup = ["backup", tmp_path / "0", "-b", brokers[0].address]
    assert "written under another name, or for another backup" in command(*backup, status=1)
    own.unlink()
    assert "Saved 2 records" in command(*backup)


def test_a_backup_does_not_continue_with_another_log(brokers, tmp_path):
    source, target = brokers
    for broker in brokers:
        broker.create_topic("twice")
        fill(broker, "twice", range(10))
    begin_backup(source, "twice", tmp_path)
    assert "another cluster" in command("backup", tmp_path, "-b", target.address, status=1)
    delete_topic(target, "twice")
    assert "another cluster" in command("backup", tmp_path, "-b", target.address, status=1)


@pytest.mark.parametrize("fate", ["deleted", "replaced", "truncated", "deleted while it is planned"])
def test_a_lost_topic_is_named_and_the_others_are_saved(brokers, tmp_path, monkeypatch, fate):
    source, target = brokers
    for topic in ("a", "tmp", "z"):
        source.create_topic(topic)
        fill(source, topic, range(10))
    status = 0 if "planned" in fate else 3
    if status:
        begin_backup(source, None, tmp_path)
        delete_topic(source, "tmp")
    else:
        monkeypatch.setattr(plan, "read_groups", lambda *given: delete_topic(source, "tmp") or read_groups(*given))
    if fate in ("replaced", "truncated"):
        source.create_topic("tmp")
        fill(source, "tmp", range(25 if fate == "replaced" else 0))
    if fate == "truncated":
        monkeypatch.setattr(Identity, "conflict", lambda *_: None)
    output = command("backup", tmp_path, "-b", source.address, status=status)
    assert "Saved 20 records" in output
    assert ("Missing: tmp-0: offsets 0 to 9 were deleted" in output) == bool(status)
    command("restore", tmp_path, "-b", target.address, "--yes", "--topic", "a")
    command("restore", tmp_path, "-b", target.address, "--yes", "--resume", status=status)
    assert values(target, "z") == values(source, "z")


@pytest.mark.short_timeouts
def test_what_a_truncation_has_left_is_saved_from_a_slow_broker(brokers, tmp_path, monkeypatch):
    source, fetch_batches = brokers[0], fetch.fetch_batches
    source.create_topic("cut")
    fill(source, "cut", range(10))
    begin_backup(source, "cut", tmp_path)
    delete_topic(source, "cut")
    source.create_topic("cut")
    fill(source, "cut", range(7))

    async def fetch_slowly(*arguments, **options):
        await asyncio.sleep(3)
        return await fetch_batches(*arguments, **options)

    monkeypatch.setattr(Identity, "conflict", lambda *_: None)
    monkeypatch.setattr(fetch, "fetch_batches", fetch_slowly)
    assert "Missing: cut-0: offsets 7 to 9" in command("backup", tmp_path, "-b", source.address, status=3)


@pytest.mark.parametrize("delayed", ["plan.json", "changes/", "records/", COMPLETE])
def test_a_late_write_does_not_spoil_a_finished_backup(brokers, tmp_path, monkeypatch, delayed):
    source, target = brokers
    source.create_topic("both")
    fill(source, "both", range(10))
    if delayed == "changes/":
        begin_backup(source, None, tmp_path)
    method = "put" if delayed == "records/" else "create"
    write = getattr(Archive, method)

    def write_late(archive, name, data):
        if name.startswith(delayed):
            monkeypatch.undo()
            job = begin_backup(source, None, tmp_path)
            asyncio.run(job.save_records(int))
            assert job.finish(int) == (10, [])
        return write(archive, name, data)

    monkeypatch.setattr(Archive, method, write_late)
    assert "another backup command" in command("backup", tmp_path, "-b", source.address, status=1)
    command("restore", tmp_path, "-b", target.address, "--yes")
    assert values(target, "both") == values(source, "both")


@pytest.mark.parametrize("only", [[], ["readers"]], ids=["all", "named"])
def test_a_group_is_found_while_its_coordinator_changes(brokers, monkeypatch, only):
    source, _ = brokers
    source.create_topic("read")
    create_group(source, "classic", "readers", ("read", 0), 0)

    async def list_during_election(*_, **__):
        monkeypatch.undo()
        source.kill()
        source.start()
        return Results({1: []})

    monkeypatch.setattr("corral.kafka.copying.group_offsets.list_groups", list_during_election)
    assert "readers" in call(source, read_groups, ["read"], only)


def test_records_that_their_topic_would_refuse_today_are_restored(brokers, tmp_path):
    source, target = brokers
    source.create_topic("__strict", retention_ms=86_400_000)
    fill(source, "__strict", ["x" * 5000, "y"], timestamp=MONTH_AGO_MS)
    rules = {"max.message.bytes": "1000", "cleanup.policy": "compact", "message.timestamp.before.max.ms": "1000"}
    call(source, change_settings, "__strict", rules)
    wait_until(lambda: rules.items() <= settings_of(source, "__strict").items())
    folder = tmp_path / "daily" / "1"
    assert "intact" in command("backup", folder, "-b", source.address)
    assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")} == {0o600, 0o700}
    restore = ["restore", folder, "-b", target.address, "--topic", "__strict"]
    assert "older than its retention" in command(*restore, "--dry-run", "--config", "cleanup.policy=delete")
    assert "no setting retension.ms" in command(*restore, "--config", "retension.ms=1", status=1)
    command(*restore, "--yes")
    assert target.records("__strict") == source.records("__strict")
    wait_until(lambda: (rules | {"retention.ms": "86400000"}).items() <= settings_of(target, "__strict").items())


def test_resume_refuses_a_topic_with_other_records(brokers, tmp_path):
    for broker, numbers in zip(brokers, (range(10), range(5, 8)), strict=True):
        broker.create_topic("mixed")
        fill(broker, "mixed", numbers)
    command("backup", tmp_path, "-b", brokers[0].address, "--topic", "mixed")
    assert "other records" in command("restore", tmp_path, "-b", brokers[1].address, "--yes", "--resume", status=1)
    both = ["-b", brokers[1].address, "--zookeeper", brokers[1].address]
    assert "the backup has no znodes" in command("restore", tmp_path, *both, "--resume", "--dry-run")


def test_resume_refuses_a_topic_that_ends_with_a_transaction_marker(brokers, tmp_path):
    for broker in brokers:
        broker.create_topic("marked")
    fill(brokers[0], "marked", range(10))
    producer = Producer(brokers[1], "marked")
    producer.produce("marked", "other")
    producer.commit_transaction()
    command("backup", tmp_path, "-b", brokers[0].address, "--topic", "marked")
    assert "other records" in command("restore", tmp_path, "-b", brokers[1].address, "--yes", "--resume", status=1)


@pytest.mark.parametrize("field", ["value", "key", "headers", "timestamp"])
def test_resume_compares_each_record(brokers, tmp_path, field):
    topic = f"each-{field}"
    usual = {"value": "v", "key": "k", "headers": {"h": "1"}, "timestamp": MONTH_AGO_MS}
    other = {"value": "w", "key": None, "headers": {"h": "2"}, "timestamp": MONTH_AGO_MS + 1}
    for broker, second in zip(brokers, (usual, usual | {field: other[field]}), strict=True):
        broker.create_topic(topic, retention_ms=-1)
        producer = Producer(broker)
        for record in (usual, second, usual):
            producer.produce(topic, **record)
        producer.flush()
    command("backup", tmp_path, "-b", brokers[0].address, "--topic", topic)
    assert "first at offset 1" in command("restore", tmp_path, "-b", brokers[1].address, "--yes", "--resume", status=1)


def test_resume_accepts_only_gaps_that_compaction_explains(brokers, tmp_path, monkeypatch):
    source, target = brokers
    walk = appending.walk

    async def walk_with_gap(*arguments):
        async for offset, record in walk(*arguments):
            if offset != gap:
                yield offset, record

    source.create_topic("busy", cleanup_policy="compact")
    for key in "abac":
        fill(source, "busy", [key], key=key)
    command("backup", tmp_path, "-b", source.address, "--topic", "busy")
    restore = ["restore", tmp_path, "-b", target.address, "--yes", "--resume"]
    command(*restore)
    # These brokers do not compact.
    monkeypatch.setattr(appending, "walk", walk_with_gap)
    gap = 0
    command(*restore)
    gap = 1
    assert "lacks records of the backup" in command(*restore, status=1)


def test_resume_keeps_times_in_a_topic_with_its_own_rules(brokers, tmp_path):
    source, target = brokers
    source.create_topic("stamped", retention_ms=-1)
    fill(source, "stamped", range(3), timestamp=MONTH_AGO_MS)
    target.create_topic("stamped", message_timestamp_type="LogAppendTime", retention_bytes=1 << 30)
    command("backup", tmp_path, "-b", source.address, "--topic", "stamped")
    assert "retention.bytes is" in command("restore", tmp_path, "-b", target.address, "--yes", "--resume")
    assert target.records("stamped") == source.records("stamped")
    wait_until(lambda: settings_of(target, "stamped")["message.timestamp.type"] == "LogAppendTime")


def test_resume_gives_a_topic_the_settings_that_it_lacks(brokers, tmp_path):
    source, target = brokers
    source.create_topic("early", retention_ms=-1, retention_bytes=1 << 30, segment_ms=100_000)
    target.create_topic("early", retention_bytes=1 << 31, segment_ms=200_000)
    command("backup", tmp_path, "-b", source.address, "--topic", "early")
    command("restore", tmp_path, "-b", target.address, "--yes", "--resume", "--config", "segment.ms=300000")
    expected = {"retention.ms": "-1", "retention.bytes": str(1 << 31), "segment.ms": "300000"}
    wait_until(lambda: expected.items() <= settings_of(target, "early").items())


def test_resume_does_not_take_deleted_records_for_restored_ones(brokers, tmp_path):
    source = brokers[0]
    source.create_topic("emptied")
    fill(source, "emptied", range(10))
    command("backup", tmp_path, "-b", source.address, "--topic", "emptied")
    delete_records(source, ("emptied", 0), 10)
    output = command("restore", tmp_path, "-b", source.address, "--yes", "--resume", status=3)
    assert "has deleted the offsets below 10" in output


def test_a_restore_repeats_no_record_after_errors(brokers, tmp_path):
    source, target = brokers
    source.create_topic("retried", max_message_bytes=2000)
    expected = [f"{number:01000}" for number in range(30)]
    producer = Producer(source)
    for value in expected:
        producer.produce("retried", value)
        producer.flush()
    command("backup", tmp_path, "-b", source.address, "--topic", "retried")
    target.fail_next("Produce", 2, error="NOT_LEADER_OR_FOLLOWER")
    target.fail_next("Produce", 2)
    command("restore", tmp_path, "-b", target.address, "--yes")
    assert values(target, "retried") == expected


@pytest.mark.parametrize("fault", ["lost", "changed", "cut", "checksums"])
def test_the_check_finds_what_would_stop_a_restore(brokers, tmp_path, monkeypatch, fault):
    source, _ = brokers
    source.create_topic(fault)
    fill(source, fault, range(10))
    put, create, put_batches = Archive.put, Archive.create, records.PartitionSaver._put

    def put_badly(archive, name, data):
        if fault != "lost" or not name.startswith("records/"):
            put(archive, name, data[:-1] if fault == "changed" and name.startswith("records/") else data)

    monkeypatch.setattr(Archive, "put", put_badly)
    if fault == "checksums":
        monkeypatch.setattr(
            Archive,
            "create",
            lambda archive, name, data: (
                put(archive, name, data[:-1]) if name == COMPLETE else create(archive, name, data)
            ),
        )
    if fault == "cut":
        monkeypatch.setattr(
            records.PartitionSaver, "_put", lambda saver, name, data: put_batches(saver, name, data[:-1])
        )
    output = command("backup", tmp_path, "-b", source.address, "--topic", fault, status=1)
    assert {"lost": "batches.zst", "cut": "ends within a batch"}.get(fault, "differs") in output
    assert not (tmp_path / "complete.json").exists()


def test_znodes_that_the_client_cannot_see_completely(tmp_path):
    acl = [make_digest_acl("ada", "secret", all=True), make_acl("world", "anyone", read=True)]
    with Server() as old, Server() as new:
        client = KazooClient(old.address, timeout=30, auth_data=[("digest", "ada:secret")])
        client.start(30)
        client.create("/secret", b"s", acl[:1])
        client.create("/zookeeper/secret", b"s", acl[:1])
        client.create("/public", b"p", acl)
        client.create("/public/child", b"c")
        client.stop()
        client.close()
        output = command("backup", tmp_path, "--coordination", old.address, status=3)
        assert "Missing: the znode /secret and its subtree" in output
        assert "Missing: the znode /zookeeper/secret and its subtree" in output
        assert "Missing: the password hashes in the ACL of /public" in output
        assert "intact" not in output
        for options, expected in (([], "ada:"), (["--acl", "world:anyone:r"], "anyone")):
            new.clear()
            command("restore", tmp_path, "--coordination", new.address, "--yes", *options, status=3)
            assert {"/public": b"p", "/public/child": b"c"}.items() <= new.tree().items()
            output = command("shell", "--server", new.address, "getAcl", "/public")
            assert expected in output
            assert "'ip" not in output
            command("shell", "--server", new.address, "set", "/public", "changed", status=1)


def check_expired_tombstone_is_named(source, topic, folder, monkeypatch):
    """The key c is deleted after it was read. The first attempt fails just before it looks for such keys."""
    fetch_batches = fetch.fetch_batches

    def is_expired():
        fill(source, topic, ["last"], key="z")
        return all(each.key != b"c" for each in source.records(topic))

    async def fetch_slowly(*arguments, **fields):
        response = await fetch_batches(*arguments, **fields)
        if b"old" in response.responses[0].partitions[0].records:
            producer = Producer(source)
            producer.produce(topic, None, "c")
            producer.flush()
            wait_until(is_expired)
        return response

    with monkeypatch.context() as patch:
        patch.setattr(fetch, "fetch_batches", fetch_slowly)
        patch.setattr(records, "has_deleted_keys", None)
        command("backup", folder, "-b", source.address, status=1)
    missing = f"Missing: {topic}-0: tombstones may have expired"
    assert missing in command("backup", folder, "-b", source.address, status=3)
    assert missing in command("restore", folder, "-b", source.address, "--resume", "--dry-run", status=3)


@pytest.mark.parametrize("has_begun", [False, True])
def test_compaction_during_a_backup_neither_loses_nor_revives_a_key(brokers, tmp_path, monkeypatch, has_begun):
    topic, target = f"table-{has_begun}", brokers[1]
    with Broker(log_cleaner_backoff_ms=20) as source:
        source.create_topic(topic, cleanup_policy="compact", segment_ms=1, delete_retention_ms=0)
        call(source, change_settings, topic, {"min.cleanable.dirty.ratio": "0"})
        for key in "abc":
            fill(source, topic, ["old"], key=key)
        begin_backup(source, topic, tmp_path)
        if has_begun:
            name = RecordObject(topic, 0, range(1), PLAIN_BATCHES).name
            Archive(str(tmp_path)).put(name, build_batch([Record(0, MONTH_AGO_MS, b"a", b"old")]))
        producer = Producer(source)
        producer.produce(topic, None, "a")
        producer.produce(topic, "new", "b")

        def is_compacted():
            fill(source, topic, ["last"], key="z")
            return [(each.key, each.value) for each in source.records(topic)[:2]] == [(b"c", b"old"), (b"b", b"new")]

        producer.flush()
        wait_until(is_compacted)
        # One batch a fetch, so that time passes between a record and the gap after it.
        monkeypatch.setattr(fetch, "FETCH_BYTES", 1)
        output = command("backup", tmp_path, "-b", source.address)
        assert "intact" in output
        if has_begun:
            check_expired_tombstone_is_named(source, topic, tmp_path.with_name(f"{tmp_path.name}-slow"), monkeypatch)
    command("restore", tmp_path, "-b", target.address, "--yes")
    assert {each.key: each.value for each in target.records(topic)} == {b"b": b"new", b"c": b"old", b"z": b"last"}


def test_sequential_znodes_go_on_after_the_restored_ones(tmp_path, monkeypatch):
    with Server() as old, Server() as new:
        client = KazooClient(old.address, timeout=30)
        client.start(30)
        for path in [client.create("/queue/job-", sequence=True, makepath=True) for _ in range(5)][:2]:
            client.delete(path)
        client.create("/days/1700000000", makepath=True)
        client.set_acls("/queue", [make_acl("world", "anyone", read=True, create=True)])
        client.set_acls("/", [make_acl("world", "anyone", read=True)])
        client.stop()
        client.close()
        command("backup", tmp_path, "--coordination", old.address)
        restore = ["restore", tmp_path, "--coordination", new.address, "--yes"]
        with monkeypatch.context() as patch:
            patch.setattr(sequences, "_STEPS_MAX", 1)
            assert "Missing: new sequential znodes below /queue " in command(*restore, status=3)
        new.clear()
        for _ in range(2):
            assert "these keep their other data or ACL: /\n" in command(*restore)
        assert new.tree() == old.tree()
        assert "job-0000000005" in command("shell", "--server", new.address, "create", "-s", "/queue/job-")


@pytest.mark.parametrize(("cversion", "number"), [(-(2**31) + 1, 2**30), (-3, 2**31 - 1)])
def test_sequence_numbers_are_noticed_after_the_version_has_overflowed(cversion, number):
    counters = {"/q": sequences.counter_of(cversion, 1)}
    assert sequences.next_numbers([f"/q/job-{number}"], counters) == {"/q": number + 1}


def test_only_the_znodes_of_the_saved_cluster_are_left_to_its_brokers():
    entries = [Entry(f"/{name}/brokers/ids", b"", OPEN) for name in "ab"]
    entries += [Entry(f"/{name}/cluster/id", encode_cluster_id(name), OPEN) for name in "ab"]
    assert [entry.path for entry in znodes._without_brokers(entries, {"a"})] == ["/b/brokers/ids", "/b/cluster/id"]
    assert not znodes._without_brokers(entries, {None})


def test_quotas_are_restored_and_what_no_client_sees_is_named(tmp_path):
    with Server() as old, Server() as new:
        command("shell", "--server", old.address, "create", "/zookeeper/note", "of-a-client")
        for arguments in (["create", "/a"], ["create", "/a/b"], ["create", "/a/b/c"], ["setquota", "-N", 1, "/a/b"]):
            command("shell", "--server", old.address, *arguments)
        command("backup", tmp_path / "all", "--coordination", old.address)
        for _ in range(2):
            output = command("restore", tmp_path / "all", "--coordination", new.address, "--yes")
            assert "containers and TTL znodes become persistent" in output
            assert "quota" not in output
        quotas = [command("shell", "--server", each.address, "listquota", "/a/b") for each in (old, new)]
        assert quotas[0] == quotas[1]
        assert "of-a-client" in command("shell", "--server", new.address, "get", "/zookeeper/note")
        nowhere = ["--coordination", f"{new.address}/no/where", "--yes"]
        assert "the parent of /no/where does not exist" in command("restore", tmp_path / "all", *nowhere, status=1)
        below = ["--coordination", f"{new.address}/a"]
        assert "Missing: the quota of /a/b" in command("restore", tmp_path / "all", *below, "--yes", status=3)
        command("backup", tmp_path / "part", *below)
        assert "the backup has no quotas" in command("restore", tmp_path / "part", *below, "--dry-run")


def test_topics_that_the_user_may_not_see_are_not_taken_for_none(brokers, tmp_path):
    with Broker(authorizer_class_name="kafka.security.authorizer.AclAuthorizer") as closed:
        assert "lacks the ACL Describe" in command("backup", tmp_path, "-b", closed.address, status=1)
        assert call(closed, describe_unseen_groups)
        ends = "--from", brokers[0].address, "--to", closed.address, "--topic", "none"
        assert "lacks the ACL Read on __corral_move" in command("move", "verify", *ends, status=1)
        assert len(call(closed, describe_unseen, ["orders*", "orders", "[ab]*"])) == 1
    assert not call(brokers[0], describe_unseen, ["*"])
    assert not call(brokers[0], describe_unseen_groups)
