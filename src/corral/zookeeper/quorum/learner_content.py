"""A learner's side of the comparison of trees; :mod:`~corral.zookeeper.quorum.leader.comparison` is the leader's."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from corral.system.quorum_view import Content
from corral.zookeeper.quorum.divergence import may_repair
from corral.zookeeper.quorum.leader.comparison import REPAIRABLE
from corral.zookeeper.quorum.packets import PacketType, pack
from corral.zookeeper.quorum.proof import decode_contents, split_fingerprint
from corral.zookeeper.storage.files import SET_ASIDE

if TYPE_CHECKING:
    from corral.zookeeper.quorum.history import History
    from corral.zookeeper.quorum.packets import Packet

log = logging.getLogger(__name__)


class LearnerContent:
    """What a learner knows about its own tree and those of the others, in one term."""

    def __init__(self, history: History) -> None:
        self._history = history
        self.own: Content | None = None
        self.others: dict[int, Content] = {}

    def compare(self, packet: Packet) -> bytes:
        """Compare the tree with the leader's FINGERPRINT, and return the response. Raises JuteError, StorageError."""
        history = self._history
        leaders, rest = split_fingerprint(packet.data)
        self.others = decode_contents(rest)
        own = history.fingerprint()
        before, self.own = self.own, own.compare(leaders) or self.own
        is_repairable = self.own is Content.DIFFERS and may_repair(history)
        if self.own is Content.DIFFERS and before is not Content.DIFFERS:
            history.database.stats.count("digest_mismatches_count")
            log.error(
                "this server serves no clients, because its tree differs from the leader's at zxid %#x. It has %s. The"
                " leader has %s",
                *(own.zxid, own, leaders),
            )
            if not is_repairable:
                log.error(
                    "earlier repairs have not lasted. Check this machine. For another repair, delete the directories"
                    " N-diverged in %s",
                    history.database.config.data_dir / SET_ASIDE,
                )
        return pack(PacketType.FINGERPRINT, packet.zxid, own.encode() + (REPAIRABLE if is_repairable else b""))
