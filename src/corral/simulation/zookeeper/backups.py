"""Takes snapshot files as backups at any moment, and checks that each is the tree of one zxid."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.jute.owner import OwnerRules
from corral.simulation.zookeeper.checkers import differences_from_model
from corral.simulation.zookeeper.invariants import Invariant
from corral.system.errors import StorageError
from corral.zookeeper.storage.backup import Backup, decode_backup
from corral.zookeeper.storage.files import list_snapshots

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.simulation.world.loop import Timeline
    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.ledger import Ledger
    from corral.simulation.zookeeper.member import Member
    from corral.zookeeper.storage.files import SnapshotFile
    from corral.zookeeper.tree.datatree import DataTree

_INTERVAL_S: Final = 0.25


class Backups:
    """Copies the newest snapshot of each member in turn, without its logs."""

    def __init__(
        self,
        timeline: Timeline,
        members: Sequence[Member],
        ledger: Ledger,
        is_history_known: Callable[[], bool],
        broke: Broke,
    ) -> None:
        self._timeline = timeline
        self._members = members
        self._ledger = ledger
        self._is_history_known = is_history_known
        self._broke = broke
        self._seen: set[SnapshotFile] = set()
        self.latest: tuple[SnapshotFile, bytes] | None = None
        timeline.after(_INTERVAL_S, lambda: self._take(0))

    def load_latest(self) -> DataTree:
        """A tree of its own for each caller."""
        assert self.latest is not None
        return _load(*self.latest).tree

    def _take(self, turn: int) -> None:
        self._timeline.after(_INTERVAL_S, lambda: self._take(turn + 1))
        member = self._members[turn % len(self._members)]
        for snapshot in list_snapshots(member.snapshots)[-1:]:
            if snapshot not in self._seen and not snapshot.compression:
                self._seen.add(snapshot)
                self._check(member, snapshot, snapshot.path.read_bytes())

    def _check(self, member: Member, snapshot: SnapshotFile, content: bytes) -> None:
        try:
            backup = _load(snapshot, content)
        except StorageError as error:
            if not member.mishaps:
                self._broke(Invariant.BACKUP, f"{error}")
            return
        member.trace.counts["backup checked"] += 1
        tree, model = backup.tree, self._ledger.model
        if backup.is_consistent is False or tree.last_zxid != snapshot.zxid:
            self._broke(Invariant.BACKUP, f"{snapshot.path.name} of {member!r} is fuzzy")
        elif self._is_history_known() and tree.last_zxid in self._ledger.entries:
            wrong = differences_from_model(tree, model, tree.last_zxid)
            ended = [each for each in tree.sessions if model.ended.get(each, tree.last_zxid + 1) <= tree.last_zxid]
            if wrong or ended or tree.ephemerals.keys() - tree.sessions:
                self._broke(Invariant.BACKUP, f"{snapshot.path.name} of {member!r} never was the tree: {wrong[:3]}")
        self.latest = (snapshot, content)


def _load(snapshot: SnapshotFile, content: bytes) -> Backup:
    return decode_backup(content, snapshot.path, OwnerRules(), snapshot.zxid)
