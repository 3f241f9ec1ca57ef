"""Leaders and followers with crashes, cut links and new epochs: nothing acknowledged is lost, and logs are equal."""

from __future__ import annotations

from pathlib import Path

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.replication.partition import Partition
from tests.support.kafka.record_batches import batch, everything
from tests.support.kafka.replica_cluster import ReplicaCluster

BROKERS = (1, 2, 3)


class Play:
    """A cluster with one partition, a controller that elects only in-sync replicas, and what clients have seen."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.cluster = ReplicaCluster(directory, seed, segment_bytes=2000, index_interval_bytes=200)
        self.chance = self.cluster.chance
        self.leader, self.epoch, self.partition_epoch = 1, 0, 0
        self.isr = list(BROKERS)
        self.acknowledged: dict[int, bytes] = {}
        self.visible: dict[int, bytes | None] = {}
        self.high_watermarks: dict[Partition, int] = {}
        self.checkpoints: dict[int, int] = {}
        """The high watermarks that brokers find after a crash."""
        self.written = 0
        self.cluster.start(*BROKERS, replica_lag_time_max_ms=400, replica_fetch_wait_max_ms=50)
        self.announce()

    def announce(self) -> None:
        """Tell the brokers at different times. One that has crashed meanwhile asks again when it starts."""
        for broker_id in BROKERS:
            self.cluster.loop.call_later(self.chance.random() * 0.03, self.tell, broker_id)

    def tell(self, broker_id: int) -> None:
        if broker_id in self.cluster.brokers:
            self.cluster.brokers[broker_id].lead(self.leader, self.epoch, self.isr, self.partition_epoch)

    def elect(self) -> None:
        live = [each for each in self.isr if each in self.cluster.brokers]
        self.isr = live or self.isr
        self.leader = self.chance.choice(live) if live else -1
        self.epoch += 1
        self.partition_epoch += 1
        self.announce()

    def crash(self, broker_id: int) -> None:
        broker = self.cluster.brokers[broker_id]
        partition = broker.replicas.find("t", 0)
        known = partition.high_watermark if partition is not None else 0
        self.cluster.crash(broker_id)
        # What the last checkpoint said.
        self.checkpoints[broker_id] = self.chance.choice((0, known // 2, known))
        if self.leader == broker_id or broker_id in self.isr:
            self.elect()
        for each in self.cluster.brokers.values():
            each.replicas.set_live_brokers(self.cluster.brokers.keys())

    def restart(self, broker_id: int) -> None:
        self.cluster.start(broker_id, replica_lag_time_max_ms=400, replica_fetch_wait_max_ms=50)
        self.cluster.brokers[broker_id].recovered_high_watermark = self.checkpoints[broker_id]
        if self.leader < 0:
            self.elect()
        self.tell(broker_id)

    def produce(self) -> None:
        broker = self.cluster.brokers.get(self.leader)
        # A leader that was replaced and does not know it yet has clients, too.
        if self.chance.random() < 0.3:
            broker = self.chance.choice([*self.cluster.brokers.values(), None])
        partition = broker.replicas.find("t", 0) if broker is not None else None
        if partition is None or not partition.is_leader:
            return
        values = [b"%d" % (self.written + each) for each in range(self.chance.randrange(1, 4))]
        self.written += len(values)
        first = partition.append(bytearray(batch(*values)), 0).first_offset

        def done(code: ErrorCode) -> None:
            if code == ErrorCode.NONE:
                assert not self.acknowledged.keys() & set(range(first, first + len(values)))
                self.acknowledged |= enumerate(values, first)

        partition.when_replicated(partition.log.end_offset, done)

    def delete(self) -> None:
        """Delete some records before the high watermark, as a client does."""
        broker = self.cluster.brokers.get(self.leader)
        partition = broker.replicas.find("t", 0) if broker is not None else None
        if partition is not None and partition.is_leader:
            partition.delete_before(self.chance.randint(partition.log.start_offset, partition.high_watermark))

    def change_isr(self) -> None:
        """Do what leaders want, as the controller does."""
        for broker in self.cluster.brokers.values():
            for partition in broker.replicas:
                if partition.drop_laggards(self.cluster.clock.monotonic_ms(), 400):
                    self.cluster.wishes.append((broker.node_id, partition))
        wishes, self.cluster.wishes = self.cluster.wishes, []
        for broker_id, partition in wishes:
            followers = partition.followers
            if broker_id not in self.cluster.brokers or followers is None or followers.wanted is None:
                continue
            if partition.leader_epoch != self.epoch or self.chance.random() < 0.1:
                # Lost, or refused because the controller knows better.
                self.cluster.wishes.append((broker_id, partition))
            elif all(each in self.cluster.brokers for each in followers.wanted):
                self.isr = list(followers.wanted)
                self.partition_epoch += 1
                partition.settle_isr(self.isr, self.partition_epoch)
            else:
                partition.refuse_isr(self.cluster.clock.monotonic_ms())

    def step(self) -> None:
        roll = self.chance.random()
        live = list(self.cluster.brokers)
        dead = [each for each in BROKERS if each not in live]
        if roll < 0.6:
            self.produce()
        elif roll < 0.63 and len(live) > 1:
            self.crash(self.chance.choice(live))
        elif roll < 0.7 and dead:
            self.restart(self.chance.choice(dead))
        elif roll < 0.73:
            self.elect()
        elif roll < 0.75:
            self.cluster.cut = {frozenset(self.chance.sample(BROKERS, 2))}
        elif roll < 0.8:
            self.cluster.cut = set()
        elif roll < 0.82:
            self.delete()
        else:
            self.change_isr()
        self.cluster.loop.run(self.chance.choice((0, 1, 5, 20, 150)))
        self.check()

    def check(self) -> None:
        for broker in self.cluster.brokers.values():
            for partition in broker.replicas:
                high_watermark = partition.high_watermark
                assert high_watermark >= self.high_watermarks.get(partition, 0)
                self.high_watermarks[partition] = high_watermark
                for offset, value in everything(partition.log):
                    if offset < high_watermark:
                        assert self.visible.setdefault(offset, value) == value
        leader = self.cluster.brokers.get(self.leader)
        partition = leader.replicas.find("t", 0) if leader is not None else None
        if partition is not None and partition.leader_epoch == self.epoch:
            self.check_acknowledged(partition)

    def check_acknowledged(self, partition: Partition) -> None:
        stored = dict(everything(partition.log))
        for offset, value in self.acknowledged.items():
            assert offset < partition.log.start_offset or stored[offset] == value

    def heal(self) -> None:
        self.cluster.cut = set()
        for each in BROKERS:
            if each not in self.cluster.brokers:
                self.restart(each)
        for _ in range(40):
            self.cluster.loop.run(100)
            self.change_isr()
            self.check()
        self.produce()
        self.cluster.loop.run(500)


@pytest.mark.parametrize("seed", range(8))
def test_no_acknowledged_record_is_lost(tmp_path: Path, seed: int) -> None:
    play = Play(tmp_path, seed)
    for _ in range(250):
        play.step()
    play.heal()
    logs = [each.partition() for each in play.cluster.brokers.values()]
    assert sorted(play.isr) == list(BROKERS)
    # A replica that was away has not deleted all that the last leader had.
    start = max(each.log.start_offset for each in logs)
    assert len({tuple(each for each in everything(log.log) if each[0] >= start) for log in logs}) == 1
    assert len({each.high_watermark for each in logs}) == 1
    play.check_acknowledged(logs[0])
    assert play.acknowledged
    play.cluster.close()
