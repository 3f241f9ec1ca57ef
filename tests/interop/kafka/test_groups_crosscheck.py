"""The same requests of classic groups go to Apache's broker and to Corral's, valid or not: the answers agree."""

from __future__ import annotations

import asyncio
import random
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import pytest

from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages import groups, offsets
from corral.kafka.protocol.messages.topics import CreatableTopic, CreateTopicsRequest
from corral.kafka.protocol.schema import Message, Struct
from corral.testing import Server
from tests.support.interop.kafka_brokers import APACHE, CORRAL, KafkaBroker
from tests.support.interop.peers import LOOPBACK
from tests.support.kafka.running_broker import KafkaConnection

SUBSCRIPTION: Final = bytes.fromhex("0003 00000001 000174 ffffffff 00000000 ffffffff ffff")
TOPIC: Final = CreatableTopic(name="t", num_partitions=2, replication_factor=1)
CLIENTS: Final = 4
STATIC: Final = 3
"""This client has an instance id."""
STEPS: Final = 120
QUIET_S: Final = 0.05
"""An answer that has not come after this time waits for another request."""
PATIENCE_S: Final = 30.0
UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Member:
    """What a client knows of itself; ids are those that stand for the real ones."""

    def __init__(self, instance_id: str | None) -> None:
        self.instance_id = instance_id
        self.member_id = ""
        self.generation = -1
        self.others: list[str] = []

    def hear(self, answer: Any) -> None:
        if answer.get("error_code") == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        elif "skip_assignment" in answer and answer["error_code"] in (0, ErrorCode.MEMBER_ID_REQUIRED):
            self.member_id = answer["member_id"]
            if not answer["error_code"]:
                self.generation = answer["generation_id"]
                self.others = [member["member_id"] for member in answer["members"]]


class Side:
    """One of the two brokers, with a connection for each client and one that never waits."""

    def __init__(self, connections: list[KafkaConnection]) -> None:
        self.connections = connections
        self.waiting: dict[int, asyncio.Task[Any]] = {}
        self._names: dict[str, str] = {}
        self._real: dict[str, str] = {}

    def ask(self, client: int, request: Message, version: int) -> None:
        real = replace_texts(request, lambda text: re.sub(r"ID\d+", lambda found: self._real[found[0]], text))
        self.waiting[client] = asyncio.ensure_future(self.connections[client].ask(real, version))

    async def catch_up(self) -> None:
        """A broker that stands still must not pass for one that keeps a request waiting."""
        await self.connections[CLIENTS].ask(groups.HeartbeatRequest(group_id="unknown", member_id="x"), 3)

    def take(self, clients: list[int]) -> dict[int, Any]:
        """The answers to these clients, with numbers for the random parts of member ids."""
        return {client: comparable(self.waiting.pop(client).result(), self._name) for client in clients}

    async def close(self) -> None:
        """Requests may still wait for an answer."""
        for task in self.waiting.values():
            task.cancel()
        await asyncio.gather(*self.waiting.values(), return_exceptions=True)
        for connection in self.connections:
            connection.writer.close()
            await connection.writer.wait_closed()

    def _name(self, text: str) -> str:
        def number(found: re.Match[str]) -> str:
            name = self._names.setdefault(found[0], f"ID{len(self._names)}")
            self._real[name] = found[0]
            return name

        return UUID.sub(number, text)


def replace_texts(value: Any, change: Callable[[str], str]) -> Any:
    """A copy of a message with other texts."""
    if isinstance(value, Struct):
        return type(value)(**{name: replace_texts(getattr(value, name), change) for name in value._fields})
    if isinstance(value, list):
        return [replace_texts(each, change) for each in value]
    return change(value) if isinstance(value, str) else value


def comparable(value: Any, name: Callable[[str], str]) -> Any:
    """The fields of a response. Apache lists members and groups in any order."""
    if isinstance(value, Struct):
        return {field: comparable(getattr(value, field), name) for field in value._fields}
    if isinstance(value, list):
        listed = [comparable(each, name) for each in value]
        return sorted(listed, key=lambda each: str(each.get("member_id") or each.get("group_id") or ""))
    return name(value) if isinstance(value, str) else value


def join(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    version = chance.choice((3, 4, 5, 7, 8, 9))
    names = chance.choice((["range"], ["range", "other"], ["range"], ["unknown"]))
    return groups.JoinGroupRequest(
        group_id=group,
        session_timeout_ms=60_000,
        rebalance_timeout_ms=60_000,
        member_id=member.member_id,
        group_instance_id=member.instance_id if version >= 5 else None,
        protocol_type=chance.choice(("consumer",) * 9 + ("connect",)),
        protocols=[groups.JoinGroupRequestProtocol(name=name, metadata=SUBSCRIPTION) for name in names],
    ), version


def sync(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    version = chance.choice((0, 3, 5))
    request = groups.SyncGroupRequest(
        group_id=group,
        generation_id=member.generation,
        member_id=member.member_id,
        assignments=[groups.SyncGroupRequestAssignment(member_id=one, assignment=b"a") for one in member.others],
    )
    if version == 5:
        request.protocol_type = chance.choice(("consumer",) * 6 + ("connect", None))
        request.protocol_name = chance.choice(("range",) * 6 + ("other", None))
    return request, version


def heartbeat(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    return groups.HeartbeatRequest(
        group_id=group, generation_id=member.generation + chance.choice((0, 0, 0, 1)), member_id=member.member_id
    ), 3


def leave(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    identity = groups.MemberIdentity(member_id=member.member_id, group_instance_id=chance.choice((None, None, "i")))
    if chance.random() < 0.5:
        return groups.LeaveGroupRequest(group_id=group, member_id=member.member_id), 2
    return groups.LeaveGroupRequest(group_id=group, members=[identity]), 4


def commit(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    partition = offsets.OffsetCommitRequestPartition(
        partition_index=chance.choice((0, 1, 7)),
        committed_offset=chance.randrange(100),
        committed_metadata=chance.choice((None, "", "note")),
    )
    return offsets.OffsetCommitRequest(
        group_id=group,
        generation_id_or_member_epoch=chance.choice((member.generation, member.generation, -1)),
        member_id=chance.choice((member.member_id, member.member_id, "")),
        topics=[offsets.OffsetCommitRequestTopic(name=chance.choice(("t", "t", "missing")), partitions=[partition])],
    ), chance.choice((2, 5, 8))


def fetch(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    version = chance.choice((1, 5, 7))
    topics = [offsets.OffsetFetchRequestTopic(name="t", partition_indexes=[0, 1, 7])]
    return offsets.OffsetFetchRequest(
        group_id=chance.choice((group, "unknown")), topics=None if version > 1 and chance.random() < 0.5 else topics
    ), version


def describe(chance: random.Random, group: str, member: Member) -> tuple[Message, int]:
    return groups.DescribeGroupsRequest(groups=[group, "unknown"]), chance.choice((0, 5))


KINDS: Final = {join: 35, sync: 25, heartbeat: 15, leave: 6, commit: 8, fetch: 5, describe: 5}


@pytest.fixture(scope="module")
def brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[KafkaBroker, KafkaBroker]]:
    """Apache's and ours, each with a coordination service of its own."""
    with Server() as one, Server() as two:
        # The records are old, and would be deleted at different times.
        apache = KafkaBroker(APACHE, one.address, tmp_path_factory.mktemp("apache"), log_retention_ms=-1)
        ours = KafkaBroker(CORRAL, two.address, tmp_path_factory.mktemp("corral"), log_retention_ms=-1)
        with apache, ours:
            yield apache, ours


async def connect(broker: KafkaBroker, group: str) -> Side:
    """Connections to a broker that is ready to coordinate the group."""
    made = [KafkaConnection(*await asyncio.open_connection(LOOPBACK, broker.port)) for _ in range(CLIENTS + 1)]
    for _ in range(900):
        await made[0].ask(groups.FindCoordinatorRequest(key=group), 1)
        listed = await made[0].ask(groups.HeartbeatRequest(group_id=group, member_id="x"), 3)
        if listed.error_code == ErrorCode.UNKNOWN_MEMBER_ID:
            await made[0].ask(CreateTopicsRequest(topics=[TOPIC], timeout_ms=60_000), 4)
            return Side(made)
        await asyncio.sleep(0.1)
    raise AssertionError(f"the broker does not coordinate {group}: {listed}")


async def answers_of(sides: list[Side]) -> list[dict[int, Any]]:
    """The answers of both sides. One may be a little later than the other."""
    end = asyncio.get_running_loop().time() + PATIENCE_S
    while True:
        await asyncio.gather(*(side.catch_up() for side in sides))
        await asyncio.sleep(QUIET_S)
        answered = [[client for client, task in sorted(side.waiting.items()) if task.done()] for side in sides]
        if answered[0] == answered[1] or asyncio.get_running_loop().time() > end:
            return [side.take(clients) for side, clients in zip(sides, answered, strict=True)]


def leaders(answers: dict[int, Any]) -> set[str]:
    return {answer["leader"] for answer in answers.values() if answer.get("leader")}


@pytest.mark.parametrize("seed", range(6))
def test_answers_agree(brokers: tuple[KafkaBroker, KafkaBroker], seed: int) -> None:
    chance = random.Random(seed)
    group = f"group-{seed}"

    async def test() -> None:
        sides = [await connect(broker, group) for broker in brokers]
        try:
            await compare(sides, chance, group)
        finally:
            for side in sides:
                await side.close()

    asyncio.run(test())


async def compare(sides: list[Side], chance: random.Random, group: str) -> None:
    """Ask both brokers the same, one request after the other, until no client is free."""
    members = [Member("i" if client == STATIC else None) for client in range(CLIENTS)]
    history: list[str] = []
    for _ in range(STEPS):
        free = [client for client in range(CLIENTS) if client not in sides[0].waiting]
        if not free:
            return
        client = chance.choice(free)
        request, version = chance.choices(list(KINDS), list(KINDS.values()))[0](chance, group, members[client])
        history.append(f"client {client}, version {version}: {request}")
        for side in sides:
            side.ask(client, request, version)
        expected, found = await answers_of(sides)
        if len(leaders(expected) | leaders(found)) > 1:
            # When the leader has left, each broker chooses another one as it likes.
            return
        assert found == expected, "\n".join(history[-8:])
        for client, answer in expected.items():
            members[client].hear(answer)
