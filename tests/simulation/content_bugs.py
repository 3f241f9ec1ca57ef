"""Planted bugs that let members hold different content, or spoil the guards against that."""

from __future__ import annotations

from typing import Any

import pytest

from corral.system.quorum_view import Content
from corral.zookeeper.quorum.history import History, HistoryOnDisk
from corral.zookeeper.quorum.proof import Ancestry, Claim, Fingerprint
from corral.zookeeper.storage.epochs import StandaloneEpoch
from corral.zookeeper.storage.snapshot import SnapshotEncoder
from corral.zookeeper.tree.datatree import DataTree

Patch = pytest.MonkeyPatch


def standalone_server_continues_the_epoch(patch: Patch) -> None:
    """As Apache's does. Alone it is harmless, because the learners prove their history."""

    def continued(self: StandaloneEpoch, _directory: object, last_zxid: int, _machine: object) -> None:
        self.first_zxid = last_zxid

    patch.setattr(StandaloneEpoch, "__init__", continued)
    patch.setattr(StandaloneEpoch, "begin", lambda self: None)


def equal_zxids_are_taken_for_equal_transactions(patch: Patch) -> None:
    standalone_server_continues_the_epoch(patch)
    patch.setattr(Claim, "check", lambda self, entry: Ancestry.SAME)
    patch.setattr(Fingerprint, "compare", lambda self, other: Content.PROVEN)


def snapshots_show_later_changes(patch: Patch) -> None:
    begin = SnapshotEncoder.__init__

    def fuzzy(self: SnapshotEncoder, *arguments: Any, **options: Any) -> None:
        begin(self, *arguments, **options)
        self.close()

    patch.setattr(SnapshotEncoder, "__init__", fuzzy)


def fingerprints_depend_on_the_member(patch: Patch) -> None:
    take = History.fingerprint
    patch.setattr(History, "fingerprint", lambda self: take(self)._replace(acls=len(self.recent)))


def a_repair_keeps_the_old_acls(patch: Patch) -> None:
    replace = History.replace

    async def careless(self: History, tree: DataTree, zxid: int, **options: Any) -> HistoryOnDisk:
        for path, node in tree.walk():
            if path in self.tree.nodes:
                tree.acls.release(node.acl)
                node.acl = tree.acls.intern(self.tree.acls.encoded(self.tree.nodes[path].acl))
        return await replace(self, tree, zxid, **options)

    patch.setattr(History, "replace", careless)
