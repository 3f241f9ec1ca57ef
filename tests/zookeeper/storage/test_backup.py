"""A snapshot that is used as a backup gives the tree of one zxid, or a refusal or a warning."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from corral.cli.main import corral
from corral.jute.ops import OpCode
from corral.jute.records import DeleteTxn
from corral.testing import Server, StartError
from corral.zookeeper.storage.backup import read_backup
from corral.zookeeper.storage.epochs import EPOCH_JUMP
from corral.zookeeper.storage.recovery import recover
from corral.zookeeper.storage.snapshot import SnapshotEncoder
from corral.zookeeper.storage.snapshot_file import write_snapshot
from corral.zookeeper.storage.txnlog.format import HEADER, frame_entries
from tests.support.cli.recommendations import follow
from tests.support.zookeeper.trees import ANN, EXTENDED, FuzzyEncoder, Grower, facts, log_entry


def moved_item(
    directory: Path, kind: type[SnapshotEncoder] = FuzzyEncoder, *, digests: bool = True
) -> tuple[Path, Grower]:
    """A snapshot during which an item moves from /todo to /done."""
    directory.mkdir(parents=True, exist_ok=True)
    grower = Grower()
    for path in (b"/todo", b"/done", b"/todo/item"):
        grower.create(path)
    encoder = kind(grower.tree, digests=digests, last_zxid_section=True)
    grower.create(b"/done/item")
    grower.apply(OpCode.DELETE, DeleteTxn(b"/todo/item"))
    return write_snapshot(directory, encoder), grower


def write_log(directory: Path, grower: Grower, count: int | None = None) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "log.1").write_bytes(HEADER + frame_entries([log_entry(*each) for each in grower.log[:count]]))


def initialize(tmp_path: Path, snapshot: Path, *options: str) -> Result:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path / 'new'}\n")
    return CliRunner().invoke(corral, ["initialize", str(tmp_path / "zoo.cfg"), "--snapshot", str(snapshot), *options])


def items(data_directory: Path) -> list[bytes]:
    database = data_directory / "version-2"
    return [path for path, _ in recover(database, database, EXTENDED).tree.walk() if path.endswith(b"item")]


def test_our_snapshot_needs_no_log_and_begins_an_epoch_far_ahead(tmp_path: Path) -> None:
    snapshot, _ = moved_item(tmp_path / "old", SnapshotEncoder)
    result = initialize(tmp_path, snapshot.rename(tmp_path / "downloaded"))
    assert (result.exit_code, result.stderr) == (0, "")
    assert "zxid 0x3:" in result.output
    assert items(tmp_path / "new") == [b"/todo/item"]
    assert (tmp_path / "new" / "version-2" / f"snapshot.{EPOCH_JUMP << 32 | 3:x}").exists()


@pytest.mark.parametrize("digests", [True, False])
def test_a_fuzzy_snapshot_is_completed_from_its_logs_up_to_its_end(tmp_path: Path, digests: bool) -> None:
    snapshot, grower = moved_item(tmp_path, digests=digests)
    expected = facts(grower.tree)
    grower.create(b"/later")
    write_log(tmp_path, grower)
    backup = read_backup(snapshot, EXTENDED)
    assert (facts(backup.tree), backup.warning) == (expected, "")


@pytest.mark.parametrize("logs", ["none", "too short", "of another history"])
def test_a_fuzzy_snapshot_needs_its_own_logs_or_the_override(tmp_path: Path, logs: str) -> None:
    snapshot, grower = moved_item(tmp_path / "old")
    if logs == "too short":
        write_log(snapshot.parent, grower, 4)
    elif logs == "of another history":
        other = Grower()
        for number in range(9):
            other.create(b"/%d" % number)
        write_log(snapshot.parent, other)
    refused = initialize(tmp_path, snapshot)
    assert refused.exit_code == 1
    assert "--accept-fuzzy" in refused.output
    assert not (tmp_path / "new").exists()
    accepted = initialize(tmp_path, snapshot, "--accept-fuzzy")
    assert accepted.exit_code == 0
    assert "may lack znodes" in accepted.stderr


def test_a_snapshot_without_a_digest_gives_a_warning(tmp_path: Path) -> None:
    result = initialize(tmp_path, moved_item(tmp_path / "old", digests=False)[0])
    assert result.exit_code == 0
    assert "has no digest" in result.stderr


@pytest.mark.parametrize("changes_acl", [False, True])
def test_an_older_snapshot_whose_digest_agrees_loads_unless_it_lacks_an_acl(tmp_path: Path, changes_acl: bool) -> None:
    grower = Grower()
    grower.create(b"/a")
    encoder = FuzzyEncoder(grower.tree)
    head = encoder.head()
    encoder.head = lambda: head  # type: ignore[method-assign]
    if changes_acl:
        grower.set_acl(b"/a", ANN)
    grower.set_data(b"/a", b"seen")
    backup = read_backup(write_snapshot(tmp_path, encoder), EXTENDED)
    assert (backup.is_consistent, backup.tree.last_zxid) == (not changes_acl, grower.tree.last_zxid)


def test_a_server_refuses_a_fuzzy_snapshot_that_was_copied_into_its_directory(tmp_path: Path) -> None:
    snapshot, _ = moved_item(tmp_path / "data" / "version-2")
    with pytest.raises(StartError, match="Put the logs") as refusal, Server(data_dir=tmp_path / "data"):
        pass
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path / 'data'}\n")
    follow(str(refusal.value), "initialize", snapshot, tmp_path / "zoo.cfg", add="--yes")
    with Server(data_dir=tmp_path / "data"):
        pass


def test_a_snapshot_of_damaged_memory_is_no_backup_and_counts_as_a_mismatch(tmp_path: Path) -> None:
    grower = Grower()
    grower.create(b"/a", b"right")
    node = grower.tree.nodes[b"/a"]
    node.body = node.body.replace(b"right", b"wrong")
    snapshot = write_snapshot(tmp_path, SnapshotEncoder(grower.tree, digests=True, last_zxid_section=True))
    assert read_backup(snapshot, EXTENDED).is_consistent is False
    assert recover(tmp_path, tmp_path, EXTENDED).digest_mismatches == 1
