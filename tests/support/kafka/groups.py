"""A group coordinator without a network: its journal is a list, and tests hand in the time."""

from __future__ import annotations

import random
from operator import attrgetter
from typing import Any

from corral.kafka.groups.config import GroupConfig
from corral.kafka.groups.coordinator import GroupCoordinator
from corral.kafka.groups.ports import Caller
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import (
    HeartbeatRequest,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from corral.kafka.protocol.primitives import NO_UUID
from corral.kafka.records.batch import BatchHeader, Record, build_batch, read_records

OFFSETS = "__consumer_offsets"


class Topics:
    """Topics by name, with their number of partitions."""

    def __init__(self, **counts: int) -> None:
        self.topics: dict[str, int] = {OFFSETS: 1, **counts}

    @staticmethod
    def topic_id(name: str) -> bytes:
        return name.encode().ljust(16, b"-")[:16]

    def topic_name(self, topic_id: bytes) -> str | None:
        name = topic_id.rstrip(b"-").decode()
        return name if name in self.topics and topic_id != NO_UUID else None

    def partition_count(self, topic: str) -> int:
        return self.topics.get(topic, 0)


class MemoryJournal:
    """Keeps what is written. Writes end at once, unless ``is_slow``; they fail while ``error`` is set."""

    def __init__(self) -> None:
        self.wall_ms = lambda: 0
        self.batches: list[bytes] = []
        self.start_offset = 0
        """Offset of the first batch, if each has one record."""
        self.error = ErrorCode.NONE
        self.is_slow = False
        self.unfinished: list[Any] = []

    def append(self, partition: int, records: Any, done: Any) -> None:
        self.append_batch(
            partition,
            build_batch(Record(index, self.wall_ms(), key, value) for index, (key, value) in enumerate(records)),
            done,
        )

    def append_batch(self, partition: int, batch: bytes, done: Any) -> None:
        if self.error:
            done(self.error)
            return
        self.batches.append(batch)
        if self.is_slow:
            self.unfinished.append(done)
        else:
            done(ErrorCode.NONE)

    def end_offset(self, partition: int) -> int:
        return self.start_offset + len(self.batches)

    def delete_before(self, partition: int, offset: int) -> None:
        del self.batches[: offset - self.start_offset]
        self.start_offset = offset

    def finish(self) -> None:
        """Everything is replicated now."""
        unfinished, self.unfinished = self.unfinished, []
        for done in unfinished:
            done(ErrorCode.NONE)


class Groups:
    """A coordinator that leads the only partition of its topic, and answers in order of time."""

    def __init__(self, topics: Topics | None = None, seed: int = 1, **config: Any) -> None:
        self.topics = topics or Topics(t=4, u=2)
        self.config = GroupConfig(**config)
        self.journal = MemoryJournal()
        self.journal.wall_ms = lambda: self.now_ms + self.ahead_ms
        self.random = random.Random(seed)
        self.now_ms = 1_000_000
        self.ahead_ms = 0
        """By how much the wall clock is ahead of the other one."""
        self.restart()

    def restart(self) -> None:
        """Another coordinator takes over what the journal has."""
        self.coordinator = GroupCoordinator(
            self.config, self.journal, self.topics, self.random, lambda: self.now_ms + self.ahead_ms
        )
        self.coordinator.start_loading(0, 1)
        for batch in self.journal.batches:
            header = BatchHeader.at(batch)
            self.coordinator.load_batch(0, header, list(read_records(batch, header)))
        self.coordinator.finish_loading(0, self.now_ms)

    def pass_time(self, duration_ms: int) -> None:
        """Let time pass, and everything happen that is due meanwhile."""
        end_ms = self.now_ms + duration_ms
        while (deadline_ms := self.coordinator.timers.next_deadline_ms()) is not None and deadline_ms <= end_ms:
            self.now_ms = max(self.now_ms, deadline_ms)
            self.coordinator.timers.advance(self.now_ms)
        self.now_ms = end_ms

    def call(self, method: str, message: Any, version: int = 9, client_id: str = "c") -> Any:
        """The answer to a request, which must come at once."""
        answers = self.start(method, message, version, client_id)
        assert len(answers) == 1, f"{method} has {len(answers)} answers"
        return answers[0]

    def start(self, method: str, message: Any, version: int = 9, client_id: str = "c") -> list[Any]:
        """A list that gets the answer."""
        answers: list[Any] = []
        caller = Caller(client_id, "127.0.0.1", version)
        attrgetter(method)(self.coordinator)(message, caller, answers.append, self.now_ms)
        return answers

    # Members of classic groups

    def join(
        self,
        member_id: str = "",
        *,
        group: str = "g",
        metadata: bytes = b"",
        protocols: tuple[str, ...] = ("range",),
        instance_id: str | None = None,
        version: int = 9,
        **fields: Any,
    ) -> list[JoinGroupResponse]:
        """Ask to join, with the id that the coordinator gives if there is none."""
        message = JoinGroupRequest(
            group_id=group,
            session_timeout_ms=fields.pop("session_timeout_ms", 10_000),
            rebalance_timeout_ms=fields.pop("rebalance_timeout_ms", 60_000),
            member_id=member_id,
            group_instance_id=instance_id,
            protocol_type=fields.pop("protocol_type", "consumer"),
            protocols=[JoinGroupRequestProtocol(name=name, metadata=metadata) for name in protocols],
        )
        answers = self.start("join_group", message, version)
        if answers and answers[0].error_code == ErrorCode.MEMBER_ID_REQUIRED:
            message.member_id = answers[0].member_id
            return self.start("join_group", message, version)
        return answers

    def sync(self, joined: JoinGroupResponse, group: str = "g", **assignments: bytes) -> list[SyncGroupResponse]:
        """Ask for an assignment; the leader gives them, by member id."""
        message = SyncGroupRequest(
            group_id=group,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            protocol_type=joined.protocol_type,
            protocol_name=joined.protocol_name,
            assignments=[
                SyncGroupRequestAssignment(member_id=member_id, assignment=assignment)
                for member_id, assignment in assignments.items()
            ],
        )
        return self.start("sync_group", message, 5)

    def beat(self, joined: JoinGroupResponse, group: str = "g", instance_id: str | None = None) -> int:
        """The error code of a heartbeat."""
        message = HeartbeatRequest(
            group_id=group,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            group_instance_id=instance_id,
        )
        return self.coordinator.heartbeat(message, self.now_ms).error_code

    def form(self, count: int, **fields: Any) -> list[JoinGroupResponse]:
        """A stable group of that many members, the leader first. Each is assigned its own id."""
        waiting = [self.join(**fields) for _ in range(count)]
        self.pass_time(self.config.group_initial_rebalance_delay_ms * 2)
        joined = [answers[0] for answers in waiting]
        joined.sort(key=lambda response: response.member_id != response.leader)
        assignments = {response.member_id: response.member_id.encode() for response in joined}
        synced = [self.sync(response, **(assignments if response is joined[0] else {})) for response in joined[::-1]]
        assert all(answers[0].error_code == 0 for answers in synced)
        return joined
