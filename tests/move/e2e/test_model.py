"""Moves, backups and restores of random clusters under faults, compared with a plain model.

Set CORRAL_MOVE_SEEDS=N to run N seeds.
"""

from __future__ import annotations

import copy
import itertools
import os
import random
import time
from contextlib import contextmanager

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

from corral.kafka.admin import single_records
from corral.kafka.admin.identity import Identity
from corral.kafka.client.properties import ClientProperties
from corral.kafka.tiers.stores import Folder
from corral.move import group_offsets, inventory, worker
from corral.move import plan as move_plan
from corral.move.copy import reading, time_rules, writing
from corral.ops.backup import appending, archive, plan, records, restoring, znodes
from corral.ops.backup.saving import Backup
from corral.testing import Broker, Server
from tests.support.kafka.random_cluster import KINDS, RandomCluster, command, delete_records
from tests.support.waiting import wait_until

NAMES = (f"c{number}" for number in itertools.count())
QUICK = {"log_retention_check_interval_ms": 100, "log_initial_task_delay_ms": 0, "log_cleaner_backoff_ms": 100}


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return tmp_path_factory.mktemp("store")


@pytest.fixture(scope="module")
def brokers(store):
    """The source keeps old and large records only because of its own defaults. The target has no tiers."""
    tiers = {
        "remote_log_storage_system_enable": "true",
        "remote_log_storage_location": store.as_uri(),
        "remote_log_manager_task_interval_ms": 50,
    }
    with (
        Broker(log_retention_ms=-1, message_max_bytes=2_000_000, **tiers, **QUICK) as source,
        Broker(**QUICK) as target,
    ):
        yield source, target


@pytest.fixture
def build(brokers, store, monkeypatch):
    """Makes a random cluster whose fetches are often empty, and whose store is slow."""
    source, _ = brokers

    def build(seed):
        cluster = RandomCluster(source, next(NAMES), random.Random(seed))
        cluster.write()
        cluster.write_at_limits()
        wait_until(lambda: any(f"{cluster.name}-tiered" in str(path) for path in store.rglob("*.log")))
        faults, decode, get = random.Random(seed), single_records.decode_fetch, Folder.get
        served = set()

        def decode_emptied(*arguments):
            response = decode(*arguments)
            for topic in response.responses:
                for data in topic.partitions:
                    place = topic.topic, data.partition_index
                    if data.records and (place not in served or faults.random() < 0.2):
                        served.add(place)
                        data.records = b""
            return response

        def get_slowly(*arguments):
            time.sleep(0.005)
            return get(*arguments)

        monkeypatch.setattr(single_records, "decode_fetch", decode_emptied)
        monkeypatch.setattr(Folder, "get", get_slowly)
        monkeypatch.setattr(records, "_OBJECT_BYTES", 4000)
        return cluster

    return build


class KilledError(Exception):
    pass


@contextmanager
def killed(owner, method, rng, calls):
    """The command ends without cleaning up, before or after one of the first calls of a method."""
    original, left, is_after = getattr(owner, method), [rng.randrange(calls)], rng.random() < 0.5

    def is_due():
        left[0] -= 1
        return left[0] < 0

    def call(*arguments):
        is_last = is_due()
        if not is_last or is_after:
            original(*arguments)
        if is_last:
            raise KilledError

    async def call_async(*arguments):
        is_last = is_due()
        if not is_last or is_after:
            await original(*arguments)
        if is_last:
            raise KilledError

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, method, call if owner is archive.Archive else call_async)
        yield
    assert left[0] < 0


def check_move(cluster, target):
    rng, name = cluster.rng, cluster.name
    ends = ["--from", cluster.broker.address, "--to", target.address, "--name", name, "--topic", f"{name}-*"]
    place = f"{name}-plain", 0

    def run(status):
        return command("move", "run", "--once", *ends, status=status)

    with killed(writing.Writer, "commit", rng, 2):
        run(1)
    run(0)
    cluster.check_copy(target, cluster.logs)

    # The source deletes records that are not copied yet, and a transaction stays open.
    copied = max(cluster.logs[place])
    cluster.write()
    first = rng.choice(sorted(offset for offset in cluster.logs[place] if offset > copied)[1:])
    delete_records(cluster.broker, place, first)
    cluster.logs[place] = {
        offset: content for offset, content in cluster.logs[place].items() if not copied < offset < first
    }
    hidden = cluster.begin([place])
    output = command("move", "run", "--once", "--wait", 1, *ends, status=None)
    assert f"Error: {name}-plain-0: the source deleted offsets {copied + 1} to {first - 1} " in output, "a silent loss"
    assert f"Error: {name}-plain-0: an open transaction hides offsets {hidden} to " in output, "a silent transaction"
    cluster.end(commits=rng.random() < 0.5)
    assert f"{name}-plain-0: DIFFERENT" in command("move", "verify", *ends, status=1)

    assert "--accept-losses" in run(1), "a forgotten loss"
    command("move", "run", "--once", "--accept-losses", *ends)
    assert "DIFFERENT" not in command("move", "verify", *ends)
    cluster.check_copy(target, cluster.logs)
    cluster.create_groups(first)
    command("move", "cutover", *(f"{name}-{kind}" for kind in KINDS), *ends)
    cluster.check_groups(target, cluster.logs)

    topic = f"{name}-{rng.choice(['plain', 'stamped', 'tiered'])}"
    cluster.create_again(topic)
    assert "created again" in run(1), "a silent change of the log"
    assert f"{topic}-0: DIFFERENT" in command("move", "verify", *ends, status=1)


def begin_backup(cluster, folder, topics):
    """As if the command were killed after it has written the plan."""
    Backup(str(folder), ClientProperties(bootstrap_servers=cluster.broker.address), None, topics, 1)


def check_backup(cluster, target, folder):
    rng, place = cluster.rng, (f"{cluster.name}-plain", 0)
    cluster.create_groups()
    expected = copy.deepcopy(cluster.logs)
    hidden = cluster.begin([place])
    backup = [
        "backup",
        folder,
        "-b",
        cluster.broker.address,
        "--wait",
        1,
        *(f"--topic={topic}" for topic in cluster.settings),
    ]
    begin_backup(cluster, folder, cluster.settings)
    # Retention deletes planned records.
    short = f"{cluster.name}-{rng.choice(['small', 'stamped', 'tiered'])}", 0
    first = rng.choice(sorted(expected[short])[1:])
    delete_records(cluster.broker, short, first)
    expected[short] = {offset: content for offset, content in expected[short].items() if offset >= first}
    with killed(archive.Archive, "put", rng, 4):
        command(*backup, status=1)
    output = command(*backup, status=None)
    assert f"Missing: {place[0]}-0: an open transaction hides offsets {hidden} to " in output, "a silent transaction"
    loss = f"Missing: {short[0]}-0: offsets 0 to {first - 1} were deleted"
    assert loss in output, "a silent loss"
    assert "intact" not in output
    cluster.end(commits=True)

    restore = ["restore", folder, "-b", target.address, "--yes"]
    with killed(appending.Appender, "_send", rng, 8):
        command(*restore, status=1)
    assert loss in command(*restore, "--resume", status=3)
    cluster.check_copy(target, expected)
    cluster.check_groups(target, expected)

    later = folder.with_name("later")
    begin_backup(cluster, later, [short[0]])
    cluster.create_again(short[0])
    output = command("backup", later, "-b", cluster.broker.address, status=None)
    assert "created again" in output, "a silent change of the log"


def check_znodes(rng, folder):
    owner = make_digest_acl("ada", "secret", all=True)
    acls = [[make_acl("world", "anyone", all=True)], [make_acl("world", "anyone", read=True, admin=True), owner]]
    values = [None, b"", b"\xff\0", "a\u2028b\x85c\x0b\r\n".encode(), b'{"end": 1}']
    with Server() as old, Server() as new:
        model = {}
        with session(old) as client:
            for number in range(25):
                path = f"{rng.choice(['', *model])}/{rng.choice(['n', ' ', 'zookeeper', 'é', chr(0x2028)])}{number}"
                model[path] = rng.choice(values), rng.choice(acls)
                client.create(path, *model[path])
            client.create("/session", ephemeral=True)
            # Too large for a create request, which also has the ACL.
            model["/large"] = bytes(0xFFFFF - 30), acls[0]
            client.create("/large")
            client.set("/large", model["/large"][0])
            assert "intact" in command("backup", folder, "--coordination", old.address)
        for _ in range(2):
            command("restore", folder, "--coordination", new.address, "--yes")
        assert {path for path in new.tree() if not f"{path}/".startswith("/zookeeper/")} == model.keys()
        with session(new) as client:
            assert {path: (client.get(path)[0], client.get_acls(path)[0]) for path in model} == model, "other znodes"


@contextmanager
def session(server):
    client = KazooClient(server.address, auth_data=[("digest", "ada:secret")])
    client.start()
    try:
        yield client
    finally:
        client.stop()
        client.close()


SEEDS = range(int(os.environ.get("CORRAL_MOVE_SEEDS", "1")))


@pytest.mark.parametrize("seed", SEEDS)
def test_move(build, brokers, seed):
    check_move(build(seed), brokers[1])


@pytest.mark.parametrize("seed", SEEDS)
def test_backup_and_restore(build, brokers, tmp_path, seed):
    check_backup(build(seed), brokers[1], tmp_path / "backup")


@pytest.mark.parametrize("seed", SEEDS)
def test_znodes(tmp_path, seed):
    check_znodes(random.Random(seed), tmp_path / "backup")


# Planted bugs


def empty_fetch_is_the_end(patch):
    async def skip(reader, _, place, end, **__):
        reader._positions[place] = end

    patch.setattr(reading.Reader, "_bear_silence", skip)


def aborted_records_are_copied(patch):
    patch.setattr(reading, "aborted_of", lambda _: [])


def inherited_settings_stay_behind(patch):
    patch.setattr(inventory, "is_inherited", lambda key, **_: key == "max.message.bytes")


def time_rules_stay_suspended(patch):
    async def forget(*_):
        pass

    patch.setattr(time_rules.TimeRules, "restore", forget)


def size_limit_is_ignored(patch):
    patch.setattr(move_plan, "batch_limit", lambda _: 1 << 30)


def deleted_offsets_are_skipped(patch):
    original = reading.Reader._pass_over_deleted

    async def skip(*arguments):
        return (await original(*arguments))._replace(deleted=range(0))

    patch.setattr(reading.Reader, "_pass_over_deleted", skip)


def progress_belongs_to_a_name(patch):
    patch.setattr(Identity, "conflict", lambda *_: None)


def open_transactions_are_ignored(patch):
    for module in (worker, plan):
        patch.setattr(module, "read_settled_ends", lambda source, topics, _: (inventory.read_ends(source, topics), {}))


def streams_groups_are_not_listed(patch):
    def read(*arguments):
        return {name: group for name, group in group_offsets.read_groups(*arguments).items() if group.kind != "streams"}

    patch.setattr(plan, "read_groups", read)


def restore_replaces_timestamps(patch):
    patch.setattr(restoring, "time_rules", lambda _: {})


def group_offsets_are_not_translated(patch):
    patch.setattr(restoring, "commit", lambda target, group, _: group_offsets.commit(target, group, group.offsets))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "symptom"),
    [
        (empty_fetch_is_the_end, "other records"),
        (time_rules_stay_suspended, "other settings"),
        (size_limit_is_ignored, "MESSAGE_TOO_LARGE"),
        (deleted_offsets_are_skipped, "a silent loss"),
        (progress_belongs_to_a_name, "a silent change of the log"),
    ],
)
def test_bugs_of_move_are_found(build, brokers, monkeypatch, bug, symptom):
    cluster = build(0)
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=symptom):
        check_move(cluster, brokers[1])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "symptom"),
    [
        (aborted_records_are_copied, "other records"),
        (inherited_settings_stay_behind, "other (records|settings)"),
        (open_transactions_are_ignored, "a silent transaction"),
        (deleted_offsets_are_skipped, "a silent loss"),
        (progress_belongs_to_a_name, "a silent change of the log"),
        (streams_groups_are_not_listed, "the streams group is missing"),
        (restore_replaces_timestamps, "other records"),
        (group_offsets_are_not_translated, "group is at another record"),
    ],
)
def test_bugs_of_backup_are_found(build, brokers, tmp_path, monkeypatch, bug, symptom):
    cluster = build(0)
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=symptom):
        check_backup(cluster, brokers[1], tmp_path / "backup")


def test_a_bug_with_acls_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(znodes, "is_same_acl", lambda *_: True)
    with pytest.raises(AssertionError, match="other znodes"):
        check_znodes(random.Random(0), tmp_path / "backup")
