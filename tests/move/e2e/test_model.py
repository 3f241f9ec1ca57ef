"""Moves, backups and restores of random clusters under faults, compared with a plain model.

Set CORRAL_MOVE_SEEDS=N to run N seeds. Every third one moves with --keep-offsets.
"""

from __future__ import annotations

import copy
import importlib
import itertools
import os
import random
import re
import time
from contextlib import contextmanager
from dataclasses import replace

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl

from corral.kafka.admin import single_records
from corral.kafka.admin.identity import Identity
from corral.kafka.client.properties import ClientProperties
from corral.kafka.tiers.stores import Folder
from corral.move import cutover, group_offsets, inventory, worker
from corral.move import plan as move_plan
from corral.move.copy import reading, same_offsets, time_rules, writing
from corral.move.verify import comparing
from corral.move.verify import run as verifying
from corral.ops.backup import appending, archive, plan, records, restoring, znodes
from corral.ops.backup.saving import Backup
from corral.testing import Broker, Server
from tests.support.kafka.random_cluster import KINDS, RandomCluster, command, contents_of, delete_records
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

    def build(seed, only=None):
        cluster = RandomCluster(source, next(NAMES), random.Random(seed), only=only)
        cluster.write()
        if only in (None, "small"):
            cluster.write_at_limits()
        if only is None:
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
def killed(owner, method, earlier_calls, *, is_after):
    """The command ends without cleaning up, before or after a call of a method."""
    original, left = getattr(owner, method), [earlier_calls]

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
    assert left[0] < 0, "the command has ended before the kill"


def some_calls(cluster, limit):
    """Each partition needs a call, so a command makes more than this."""
    return cluster.rng.randrange(min(limit, len(cluster.logs)))


def some_topic(cluster, *kinds):
    topics = [topic for topic in cluster.settings if topic.endswith(kinds)]
    return cluster.rng.choice(topics or list(cluster.settings))


def expect(symptom, *arguments, status=0, says=""):
    """Assert the exit status of a command and a part of its output, which it returns."""
    try:
        output = command(*arguments, status=status)
    except AssertionError as error:
        raise AssertionError(f"{symptom}: {error}") from None
    assert says in output, f"{symptom}: {output}"
    return output


class Move:
    """The checks after ``check_run`` need only a complete copy, so each can also run alone."""

    def __init__(self, cluster, target, *, keeps_offsets=False):
        self.cluster, self.target, self.keeps_offsets = cluster, target, keeps_offsets
        name = cluster.name
        self.ends = ["--from", cluster.broker.address, "--to", target.address, "--name", name, "--topic", f"{name}-*"]
        self.run = ["move", "run", "--once", *self.ends, *(["--keep-offsets"] if keeps_offsets else [])]
        self.verify = ["move", "verify", *self.ends]
        self.place = next(iter(cluster.logs))
        self.first = 0
        """Below this offset, the source has deleted records."""

    def check_kills(self):
        step = (same_offsets, "write_checkpoints") if self.keeps_offsets else (writing.Writer, "commit")
        with killed(*step, some_calls(self.cluster, 2), is_after=False):
            command(*self.run, status=1)
        if not self.keeps_offsets:
            with killed(*step, 0, is_after=True):
                command(*self.run, status=1)
        self.check_run()

    def check_run(self, *options):
        expect("a failed run", *self.run, *options)
        self.cluster.check_copy(self.target, self.cluster.logs)
        if self.keeps_offsets:
            for place, log in self.cluster.logs.items():
                assert contents_of(self.target, place).items() <= log.items(), f"other offsets in {place}"

    def check_lag(self):
        """Nothing is lost yet, so only the comparison can give the exit status."""
        self.cluster.write()
        expect("an unseen lag", *self.verify, status=1, says=f"{self.place[0]}-0: DIFFERENT")
        self.check_run()

    def check_losses(self):
        """The source deletes records that are not copied yet, and a transaction stays open."""
        cluster, place, topic = self.cluster, self.place, self.place[0]
        copied = max(cluster.logs[place])
        cluster.write()
        new = sorted(offset for offset in cluster.logs[place] if offset > copied)
        first = self.first = cluster.rng.choice(new[1:])
        delete_records(cluster.broker, place, first)
        cluster.logs[place] = {
            offset: content for offset, content in cluster.logs[place].items() if not copied < offset < first
        }
        hidden = cluster.begin([place])
        output = command(*self.run, "--wait", 0, status=None)
        loss = re.search(rf"Error: {topic}-0: the source deleted offsets (\d+) to {first - 1} ", output)
        # Between these two there are only markers and aborted records.
        is_named = loss is not None and copied < int(loss[1]) <= new[0]
        assert is_named, f"a silent loss: {output}"
        assert f"Error: {topic}-0: an open transaction hides offsets {hidden} to " in output, "a silent transaction"
        cluster.end(commits=cluster.rng.random() < 0.5)
        expect("a forgotten loss", *self.run, status=1, says="--accept-losses")
        # Both sides are the same now, so only the loss can give the exit status.
        expect("a verified loss", *self.verify, status=1, says=loss[0])
        self.check_run("--accept-losses")
        expect("a false alarm", *self.verify, says=f"{topic}-0: the same")

    def check_cutover(self):
        self.cluster.create_groups(self.first)
        expect("a failed cutover", "move", "cutover", *(f"{self.cluster.name}-{kind}" for kind in KINDS), *self.ends)
        self.cluster.check_groups(self.target, self.cluster.logs)

    def check_new_log(self):
        """The move cannot go on after this."""
        topic = some_topic(self.cluster, "plain", "stamped", "tiered")
        self.cluster.create_again(topic)
        expect("a silent change of the log", *self.run, status=1, says="created again")
        expect("an unseen change of the log", *self.verify, status=1, says=f"{topic}-0: DIFFERENT")


def begin_backup(cluster, folder, topics):
    """As if the command were killed after it has written the plan."""
    Backup(str(folder), ClientProperties(bootstrap_servers=cluster.broker.address), None, topics, 0)


def check_backup(cluster, target, folder):
    rng, place = cluster.rng, next(iter(cluster.logs))
    # Aborted records that retention does not reach.
    cluster.begin([place])
    cluster.end(commits=False)
    expected = copy.deepcopy(cluster.logs)
    hidden = cluster.begin([place])
    backup = ["backup", folder, "-b", cluster.broker.address, *(f"--topic={topic}" for topic in cluster.settings)]
    begin_backup(cluster, folder, cluster.settings)
    # Retention deletes planned records.
    short = some_topic(cluster, "small", "stamped", "tiered"), 0
    first = rng.choice(sorted(expected[short])[1:-2])
    delete_records(cluster.broker, short, first)
    expected[short] = {offset: content for offset, content in expected[short].items() if offset >= first}
    with killed(archive.Archive, "put", some_calls(cluster, 4), is_after=rng.random() < 0.5):
        command(*backup, status=1)
    output = command(*backup, status=None)
    assert "intact" not in output, "a false success"
    assert f"Missing: {place[0]}-0: an open transaction hides offsets {hidden} to " in output, "a silent transaction"
    loss = f"Missing: {short[0]}-0: offsets 0 to {first - 1} were deleted"
    assert loss in output, "a silent loss"
    cluster.end(commits=True)

    restore = ["restore", folder, "-b", target.address, "--yes"]
    with killed(appending.Appender, "_send", some_calls(cluster, 8), is_after=False):
        command(*restore, status=1)
    with killed(appending.Appender, "_send", 0, is_after=True):
        command(*restore, "--resume", status=1)
    expect("a forgotten loss", *restore, "--resume", status=3, says=loss)
    cluster.check_copy(target, expected)
    cluster.check_groups(target, expected)


def check_backup_with_groups(cluster, target, folder):
    cluster.create_groups()
    check_backup(cluster, target, folder)


def check_backup_of_new_log(cluster, _, folder):
    topic = some_topic(cluster, "small", "stamped", "tiered")
    begin_backup(cluster, folder, [topic])
    cluster.create_again(topic)
    expect("a silent change of the log", "backup", folder, "-b", cluster.broker.address, status=1, says="created again")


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
            expect("a false alarm", "backup", folder, "--coordination", old.address, says="intact")
        for _ in range(2):
            expect("a failed restore", "restore", folder, "--coordination", new.address, "--yes")
        paths = {path for path in new.tree() if not f"{path}/".startswith("/zookeeper/")}
        assert paths == model.keys(), "other paths"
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
    move = Move(build(seed), brokers[1], keeps_offsets=seed % 3 == 2)
    move.check_kills()
    move.check_lag()
    move.check_losses()
    move.check_cutover()
    move.check_new_log()


@pytest.mark.parametrize("seed", SEEDS)
def test_backup_and_restore(build, brokers, tmp_path, seed):
    cluster = build(seed)
    check_backup_with_groups(cluster, brokers[1], tmp_path / "backup")
    check_backup_of_new_log(cluster, brokers[1], tmp_path / "later")


@pytest.mark.parametrize("seed", SEEDS)
def test_znodes(tmp_path, seed):
    check_znodes(random.Random(seed), tmp_path / "backup")


# Planted bugs. Each runs on one partition, and must fail the check that its symptom names.

# Its package has a function of the same name.
VERIFY_COMMAND = importlib.import_module("corral.cli.move.verify")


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


async def trust(*_):
    pass


def restore_replaces_timestamps(patch):
    patch.setattr(appending.Appender, "_compare", trust)
    patch.setattr(restoring, "time_rules", lambda _: {})


def group_offsets_are_not_translated(patch):
    patch.setattr(restoring, "commit", lambda target, group, _: group_offsets.commit(target, group, group.offsets))


def restore_repeats_an_object(patch):
    patch.setattr(appending, "prepare_batches", lambda *arguments: records.prepare_batches(*arguments[:3]))
    patch.setattr(appending.Appender, "_compare", trust)


def backup_forgets_what_is_missing(patch):
    finish = Backup.finish
    patch.setattr(Backup, "finish", lambda *arguments: finish(*arguments)._replace(missing=[]))


def restore_forgets_what_is_missing(patch):
    def inspect(*arguments, **options):
        return replace(records.inspect_topic(*arguments, **options), missing=[])

    patch.setattr(restoring, "inspect_topic", inspect)


def records_are_committed_before_their_checkpoint(patch):
    write, commit = writing.Writer.write, writing.Writer.commit

    async def write_apart(writer, batches):
        if writer._added and any(topic == inventory.PROGRESS_TOPIC for topic, _ in batches):
            await commit(writer)
        await write(writer, batches)

    patch.setattr(writing.Writer, "write", write_apart)


def keep_offsets_is_ignored(patch):
    begin = worker.Worker.__init__
    patch.setattr(
        worker.Worker, "__init__", lambda *given, **options: begin(*given, **options | {"keeps_offsets": False})
    )


def only_new_losses_are_errors(patch):
    missing = worker.Worker.missing
    patch.setattr(worker.Worker, "missing", lambda run: missing(run) if run._unread else [])


def verify_compares_nothing(patch):
    patch.setattr(verifying, "compare_logs", lambda *_, **__: comparing.Comparison())


def differences_give_no_exit_status(patch):
    patch.setattr(verifying.Verdict, "is_same", True)


def verify_ignores_losses(patch):
    patch.setattr(VERIFY_COMMAND, "read_losses", lambda *_: [])


def verify_takes_older_records_for_duplicates(patch):
    def compare(*arguments, **options):
        result = comparing.compare_logs(*arguments, **options)
        return replace(result, duplicates=result.extra)

    patch.setattr(verifying, "compare_logs", compare)


def cutover_finds_no_checkpoints(patch):
    patch.setattr(cutover, "read_progress", lambda *_, **__: {})


def cutover_stores_nothing(patch):
    patch.setattr(cutover, "commit", lambda *_: None)


def cutover_keeps_the_numbers(patch):
    patch.setattr(cutover, "resume", lambda offset, *_, **__: offset)


def cutover_drops_metadata(patch):
    def commit(target, group, offsets):
        group_offsets.commit(target, replace(group, metadata={}), offsets)

    patch.setattr(cutover, "commit", commit)


def acls_seem_equal(patch):
    patch.setattr(znodes, "is_same_acl", lambda *_: True)


def reserved_names_are_left_out_everywhere(patch):
    original = znodes._without_servers
    patch.setattr(znodes, "_without_servers", lambda paths: [each for each in original(paths) if "/zoo" not in each])


def ephemeral_znodes_count_as_missing(patch):
    patch.setattr(znodes.SavedZnodes, "missing", lambda *_, **__: ["the znode /session"])


def large_znodes_are_created_at_once(patch):
    async def no_drafts(*_, **__):
        return {}

    patch.setattr(znodes, "_drafts", no_drafts)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "topic", "check", "symptom"),
    [
        (records_are_committed_before_their_checkpoint, "plain", Move.check_kills, "duplicates"),
        (empty_fetch_is_the_end, "plain", Move.check_run, "other records"),
        (empty_fetch_is_the_end, "compact", Move.check_run, "other keys"),
        (time_rules_stay_suspended, "stamped", Move.check_run, "other settings"),
        (size_limit_is_ignored, "small", Move.check_run, "a failed run.*MESSAGE_TOO_LARGE"),
        (keep_offsets_is_ignored, "plain", Move.check_run, "other offsets"),
        (verify_compares_nothing, "plain", Move.check_lag, "an unseen lag"),
        (differences_give_no_exit_status, "plain", Move.check_lag, "an unseen lag: exit status 0.*DIFFERENT"),
        (deleted_offsets_are_skipped, "plain", Move.check_losses, "a silent loss"),
        (open_transactions_are_ignored, "plain", Move.check_losses, "a silent transaction"),
        (only_new_losses_are_errors, "plain", Move.check_losses, "a forgotten loss"),
        (verify_ignores_losses, "plain", Move.check_losses, "a verified loss"),
        (verify_takes_older_records_for_duplicates, "plain", Move.check_losses, "a false alarm"),
        (cutover_finds_no_checkpoints, "plain", Move.check_cutover, "a failed cutover"),
        (cutover_stores_nothing, "plain", Move.check_cutover, "the classic group is missing"),
        (cutover_keeps_the_numbers, "plain", Move.check_cutover, r"the \w+ group is at another record"),
        (cutover_drops_metadata, "plain", Move.check_cutover, "the metadata of an offset is lost"),
        (progress_belongs_to_a_name, "plain", Move.check_new_log, "a silent change of the log"),
        (verify_compares_nothing, "plain", Move.check_new_log, "an unseen change of the log"),
    ],
)
def test_bugs_of_move_are_found(build, brokers, monkeypatch, bug, topic, check, symptom):
    move = Move(build(0, topic), brokers[1], keeps_offsets=bug is keep_offsets_is_ignored)
    bug(monkeypatch)
    if check not in (Move.check_kills, Move.check_run):
        command(*move.run)
    with pytest.raises(AssertionError, match=f"(?s)^{symptom}"):
        check(move)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "topic", "check", "symptom"),
    [
        (backup_forgets_what_is_missing, "plain", check_backup, "a false success"),
        (open_transactions_are_ignored, "plain", check_backup, "a silent transaction"),
        (deleted_offsets_are_skipped, "plain", check_backup, "a silent loss"),
        (restore_forgets_what_is_missing, "plain", check_backup, "a forgotten loss"),
        (restore_repeats_an_object, "small", check_backup, "duplicates"),
        (aborted_records_are_copied, "plain", check_backup, "other records"),
        (restore_replaces_timestamps, "stamped", check_backup, "other records"),
        (inherited_settings_stay_behind, "stamped", check_backup, "other settings"),
        (streams_groups_are_not_listed, "plain", check_backup_with_groups, "the streams group is missing"),
        (group_offsets_are_not_translated, "plain", check_backup_with_groups, r"the \w+ group is at another record"),
        (progress_belongs_to_a_name, "plain", check_backup_of_new_log, "a silent change of the log"),
    ],
)
def test_bugs_of_backup_are_found(build, brokers, tmp_path, monkeypatch, bug, topic, check, symptom):
    cluster = build(0, topic)
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=f"^{symptom}"):
        check(cluster, brokers[1], tmp_path / "backup")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "symptom"),
    [
        (ephemeral_znodes_count_as_missing, "a false alarm"),
        (large_znodes_are_created_at_once, "a failed restore"),
        (reserved_names_are_left_out_everywhere, "other paths"),
        (acls_seem_equal, "other znodes"),
    ],
)
def test_bugs_with_znodes_are_found(tmp_path, monkeypatch, bug, symptom):
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=f"^{symptom}"):
        check_znodes(random.Random(0), tmp_path / "backup")
