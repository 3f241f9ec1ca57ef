"""How a leader commits transactions: it proposes them to all, waits for the logs of a quorum, and announces the commit.

A batch costs one write to each follower, one sync in each log, and one announcement. Several batches can be in flight:
the leader proposes a batch without waiting for the commit of earlier ones. Its own log takes all that was proposed as
soon as it is free. Sources: Leader, ProposalRequestProcessor; Apache's leader does not group transactions.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple, Protocol

from corral.zookeeper.quorum.leader.quorum_counts import is_quorum
from corral.zookeeper.quorum.leader.reconfiguration import is_reconfiguration, read_reconfiguration
from corral.zookeeper.quorum.packets import COMMIT, INFORM, PROPOSAL, PacketType, pack, pack_bare, pack_transactions
from corral.zookeeper.server.stats import ReplySizes
from corral.zookeeper.storage.txnlog import entry_age_ms

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.zookeeper.quorum.ensemble import Ensemble
    from corral.zookeeper.quorum.history import History
    from corral.zookeeper.quorum.leader.confirmation import Confirmation


class Listener(Protocol):
    """A learner that receives everything the leader sends to all."""

    sid: int
    is_observer: bool

    @property
    def unsent_bytes(self) -> int:
        """What the learner has not received yet."""

    def send(self, data: bytes) -> None:
        """Send packets without waiting."""


class _Sync(NamedTuple):
    """A sync that a learner has requested. Syncs are answered in the order of the requests."""

    listener: Listener
    packet: bytes
    after: int
    """The zxid of the transaction before it."""
    round: int
    """The confirmation round that proves the leadership; 0 if the commit of ``after``, not proposed yet, proves it."""


class _Batch(NamedTuple):
    """Transactions that are proposed and committed together."""

    transactions: list[tuple[int, bytes]]
    done: Callable[[], None]

    @property
    def last_zxid(self) -> int:
        return self.transactions[-1][0]


class Broadcast:
    """Commits the transactions of a leader's pipeline. The leader ``me`` counts for the quorum like any other voter."""

    def __init__(
        self,
        me: int,
        history: History,
        ensembles: Callable[[], Sequence[Ensemble]],
        propose: Callable[[Ensemble], None],
        activate: Callable[[Ensemble, int], None],
        confirmation: Confirmation,
    ) -> None:
        """``propose`` is called with a configuration whose quorum is needed from now on. ``activate`` is called with a
        committed configuration and the id of the member that leads it."""
        self.me = me
        self._history = history
        self._ensembles = ensembles
        self.listeners: dict[int, Listener] = {}
        self._gathered: list[tuple[int, bytes]] = []
        self._under_way: deque[_Batch] = deque()
        self._is_logging = False
        self._logged_zxid = 0
        """The last transaction that was handed to the log."""
        self._acknowledged: dict[int, int] = {}
        """The last zxid that is known to be durable in the log of each member."""
        self._is_stopped = False
        self.reconfigured: dict[int, Ensemble] = {}
        """Proposed configurations, by the zxids of their transactions."""
        self._propose = propose
        self._activate = activate
        self.last_proposed = history.last_zxid
        self.proposal_sizes = ReplySizes()
        self.confirmation = confirmation
        self._committed = history.last_zxid
        self._syncs: deque[_Sync] = deque()

    # Bypassed by C
    def append(self, zxid: int, entry: bytes) -> None:
        """Add a transaction to the next batch."""
        self._gathered.append((zxid, entry))
        if is_reconfiguration(entry):
            ensemble = self.reconfigured[zxid] = read_reconfiguration(entry)
            self._propose(ensemble)

    def append_all(self, zxid: int, entries: list[bytes]) -> None:
        """Add transactions that follow each other from ``zxid`` on, and do not change the members."""
        self._gathered.extend(enumerate(entries, zxid))

    def commit(self, done: Callable[[], None]) -> None:
        """Propose the gathered batch, and call ``done`` when it is committed."""
        batch = self._gathered
        self._gathered = []
        self._under_way.append(_Batch(batch, done))
        self.last_proposed = batch[-1][0]
        self._history.database.stats.count("proposal_count", len(batch))
        lengths = [len(entry) for _, entry in batch]
        for length in (min(lengths), max(lengths), lengths[-1]):
            self.proposal_sizes.add(length)
        self._history.database.extend(batch)
        proposals = pack_transactions(PROPOSAL, batch)
        details = self._history.database.stats.details
        for listener in list(self.listeners.values()):
            if not listener.is_observer:
                listener.send(proposals)
                if details.are_counted:
                    # Their number, if they are as long as these.
                    queued = listener.unsent_bytes * len(batch) // len(proposals)
                    details.sent(listener.sid, queued, len(batch), self._history.database.machine.clock.monotonic_ms())
        if not self._is_logging:
            self._log()

    @property
    def under_way(self) -> list[tuple[int, bytes]]:
        """The transactions that are proposed and not committed yet."""
        return [each for batch in self._under_way for each in batch.transactions]

    def _log(self) -> None:
        """Write to the log what was proposed while it was busy."""
        self._is_logging = True
        self._logged_zxid = self.last_proposed
        self._history.database.flush(self._logged)

    def _logged(self) -> None:
        durable_zxid = self._logged_zxid
        self._is_logging = False
        if self._is_stopped:
            return
        if durable_zxid < self.last_proposed:
            self._log()
        for batch in self._under_way:
            if batch.last_zxid <= durable_zxid:
                self._note("proposal_ack_creation_latency", batch.transactions)
        self.acknowledge(self.me, durable_zxid)

    def _note(self, name: str, batch: Sequence[tuple[int, bytes]]) -> None:
        """Add the age of the batch's oldest transaction to a metric, for all transactions of the batch."""
        database = self._history.database
        database.stats.note(name, entry_age_ms(batch[0][1], database.machine.clock.wall_ms()), len(batch))

    def sync_with(self, listener: Listener, data: bytes | None) -> None:
        """Send a SYNC with ``data`` to a learner, in its place among the transactions.

        It leaves only when it is certain that no other leader had committed anything before this call.
        """
        packet = pack(PacketType.SYNC, 0, data)
        if self._gathered:
            # A follower that acknowledges a proposal from now on has not left this leader before now.
            self._syncs.append(_Sync(listener, packet, self._gathered[-1][0], 0))
        else:
            number = self.confirmation.ask(self._release_syncs)
            self._syncs.append(_Sync(listener, packet, self.last_proposed, number))

    def _release_syncs(self) -> None:
        """Send the SYNCs that waited only for the confirmation round."""
        packets: dict[Listener, list[bytes]] = {}
        for each in self._take_syncs(self._committed, 0):
            packets.setdefault(each.listener, []).append(each.packet)
        for listener, several in packets.items():
            if self.listeners.get(listener.sid) is listener:
                listener.send(b"".join(several))

    def _take_syncs(self, committed: int, first: int) -> list[_Sync]:
        """The SYNCs that can leave when ``committed`` is committed, together with the proposals from ``first`` on."""
        due: list[_Sync] = []
        syncs = self._syncs
        confirmed = self.confirmation.confirmed
        while syncs and syncs[0].after <= committed and (syncs[0].round <= confirmed or syncs[0].after < first):
            due.append(syncs.popleft())
        return due

    @property
    def pending_syncs(self) -> int:
        """The number of SYNCs that learners wait for."""
        return len(self._syncs)

    @property
    def awaits_own_disk_at(self) -> int:
        """The last zxid of the oldest batch if only the leader's own log lacks it; otherwise 0."""
        last_zxid = self._under_way[0].last_zxid if self._under_way else 0
        durable = self._durable(last_zxid)
        return last_zxid if self.me not in durable and is_quorum(self._ensembles(), durable) else 0

    def _durable(self, zxid: int) -> list[int]:
        return [sid for sid, reached in self._acknowledged.items() if reached >= zxid]

    def acknowledge(self, sid: int, zxid: int) -> None:
        """The log of ``sid`` is durable up to ``zxid``."""
        if zxid > self._acknowledged.get(sid, -1):
            self._acknowledged[sid] = zxid
        under_way = self._under_way
        stats = self._history.database.stats
        if stats.details.are_counted and under_way and zxid >= under_way[0].last_zxid:
            age_ms = entry_age_ms(under_way[0].transactions[0][1], self._history.database.machine.clock.wall_ms())
            stats.details.acknowledged(sid, age_ms)
        while under_way and zxid >= under_way[0].last_zxid and not self._is_stopped:
            durable = self._durable(under_way[0].last_zxid)
            # The leader must be able to read committed transactions from its own log.
            if self.me not in durable or not is_quorum(self._ensembles(), durable):
                break
            self._commit(*under_way.popleft())

    def _commit(self, batch: list[tuple[int, bytes]], done: Callable[[], None]) -> None:
        self._history.database.stats.count("commit_count", len(batch))
        self._note("quorum_ack_latency", batch)
        changes: list[tuple[int, Ensemble]] = []
        if self.reconfigured:
            changes = [(zxid, self.reconfigured.pop(zxid)) for zxid, _ in batch if zxid in self.reconfigured]
        leaders = {zxid: self._leader_of(ensemble, batch[-1][0]) for zxid, ensemble in changes}
        self._committed = batch[-1][0]
        due = self._take_syncs(self._committed, batch[0][0])
        if changes or due:
            self._announce_each(batch, leaders, due)
        else:
            commits = pack_bare(COMMIT, [zxid for zxid, _ in batch])
            informs = b""
            for listener in list(self.listeners.values()):
                if listener.is_observer:
                    informs = informs or pack_transactions(INFORM, batch)
                    listener.send(informs)
                else:
                    listener.send(commits)
        self._history.note(batch)
        done()
        for zxid, ensemble in changes:
            self._activate(ensemble, leaders[zxid])

    def _announce_each(self, batch: list[tuple[int, bytes]], leaders: dict[int, int], due: Sequence[_Sync]) -> None:
        """Announce a batch that changes the members, or that contains places of SYNCs."""
        commits = [_commit_packet(zxid, leaders.get(zxid)) for zxid, _ in batch]
        informs = [_inform_packet(*each, leaders.get(each[0])) for each in batch]
        for listener in list(self.listeners.values()):
            syncs = [each for each in due if each.listener is listener]
            listener.send(_with_syncs(batch, informs if listener.is_observer else commits, syncs))

    def _leader_of(self, ensemble: Ensemble, zxid: int) -> int:
        """The member that will lead a new configuration: this one if it votes there, else an up-to-date voter."""
        if self.me in ensemble.voters:
            return self.me
        able = [sid for sid, reached in self._acknowledged.items() if sid in ensemble.voters and reached >= zxid]
        return max(able, default=self.me)

    def forget(self, sid: int) -> None:
        """Stop counting what ``sid`` has acknowledged, because synchronising may cut its log back.

        The leader sends uncommitted proposals to it again, and the member acknowledges them again.
        """
        self._acknowledged.pop(sid, None)

    def stop(self) -> None:
        """Commit nothing more."""
        self._is_stopped = True
        self.confirmation.stop()


def _commit_packet(zxid: int, leader: int | None) -> bytes:
    if leader is None:
        return pack(COMMIT, zxid)
    return pack(PacketType.COMMIT_AND_ACTIVATE, zxid, leader.to_bytes(8, "big", signed=True))


def _inform_packet(zxid: int, entry: bytes, leader: int | None) -> bytes:
    if leader is None:
        return pack(INFORM, zxid, entry)
    return pack(PacketType.INFORM_AND_ACTIVATE, zxid, leader.to_bytes(8, "big", signed=True) + entry)


def _with_syncs(batch: Sequence[tuple[int, bytes]], packets: Sequence[bytes], syncs: Sequence[_Sync]) -> bytes:
    """The packets of a batch, with each SYNC after its transaction or before all of them."""
    behind: dict[int, list[bytes]] = {}
    first = batch[0][0]
    for each in syncs:
        behind.setdefault(each.after if each.after >= first else 0, []).append(each.packet)
    parts = behind.get(0, [])
    for (zxid, _), packet in zip(batch, packets, strict=True):
        parts += (packet, *behind.get(zxid, ()))
    return b"".join(parts)
