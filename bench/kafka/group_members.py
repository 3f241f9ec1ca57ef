"""How long a group with a thousand members takes to divide its partitions again."""

import asyncio
import time
from collections.abc import Sequence

from bench.harness.errors import BenchError
from corral.kafka.client.connection import BrokerConnection, response_of
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.groups import (
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
)
from corral.kafka.protocol.schema import Message

_GROUP = "thousand"
_TIMEOUT_MS = 300_000
_ASSIGNMENT = bytes(100)
_NOT_READY = (
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.NOT_COORDINATOR,
)
_PAUSE_S = 0.1


class _Member:
    def __init__(self, connection: BrokerConnection) -> None:
        self._connection = connection
        self._member_id = ""
        self._joined = JoinGroupResponse()

    async def _ask(self, request: Message) -> Message:
        answer = await response_of(lambda done: self._connection.send(request, done))
        if answer is None:
            raise BenchError("the broker has closed the connection of a member")
        return answer

    async def find_coordinator(self) -> None:
        """Return when the group has a coordinator. The first such request creates the topic for offsets."""
        while True:
            answer = await self._ask(FindCoordinatorRequest(coordinator_keys=[_GROUP]))
            assert isinstance(answer, FindCoordinatorResponse)
            if not answer.coordinators[0].error_code:
                return
            await asyncio.sleep(_PAUSE_S)

    async def join(self) -> None:
        """Join, or join again. It returns when all members have."""
        while True:
            request = JoinGroupRequest(
                group_id=_GROUP,
                session_timeout_ms=_TIMEOUT_MS,
                rebalance_timeout_ms=_TIMEOUT_MS,
                member_id=self._member_id,
                protocol_type="consumer",
                protocols=[JoinGroupRequestProtocol(name="range", metadata=b"")],
            )
            answer = await self._ask(request)
            assert isinstance(answer, JoinGroupResponse)
            if answer.error_code == ErrorCode.MEMBER_ID_REQUIRED:
                self._member_id = answer.member_id
            elif answer.error_code in _NOT_READY:
                await asyncio.sleep(_PAUSE_S)
            elif answer.error_code:
                raise BenchError(f"a member could not join: error {answer.error_code}")
            else:
                self._joined = answer
                return

    @property
    def is_leader(self) -> bool:
        return self._joined.leader == self._member_id

    async def get_assignment(self) -> None:
        """The leader sends the assignments of all members."""
        request = SyncGroupRequest(
            group_id=_GROUP,
            generation_id=self._joined.generation_id,
            member_id=self._member_id,
            protocol_type="consumer",
            protocol_name="range",
            assignments=[
                SyncGroupRequestAssignment(member_id=each.member_id, assignment=_ASSIGNMENT)
                for each in self._joined.members
            ],
        )
        answer = await self._ask(request)
        assert isinstance(answer, SyncGroupResponse)
        if answer.error_code:
            raise BenchError(f"a member got no assignment: error {answer.error_code}")

    async def wait_for_rebalance(self) -> None:
        """Send heartbeats until the group rebalances."""
        request = HeartbeatRequest(group_id=_GROUP, generation_id=self._joined.generation_id, member_id=self._member_id)
        while True:
            answer = await self._ask(request)
            assert isinstance(answer, HeartbeatResponse)
            if answer.error_code == ErrorCode.REBALANCE_IN_PROGRESS:
                return
            await asyncio.sleep(_PAUSE_S / 10)

    def close(self) -> None:
        self._connection.close()


async def _share(members: Sequence[_Member]) -> None:
    await asyncio.gather(*(member.get_assignment() for member in members))


async def _rebalance(port: int, count: int) -> float:
    members: list[_Member] = []
    try:
        while len(members) < count:
            members.append(_Member(await BrokerConnection.open("127.0.0.1", port, "bench", timeout_s=600)))
        await members[0].find_coordinator()
        await asyncio.gather(*(member.join() for member in members))
        await _share(members)
        leader = next(member for member in members if member.is_leader)
        others = [member for member in members if member is not leader]
        begun_s = time.monotonic()
        joining = asyncio.ensure_future(leader.join())
        await others[0].wait_for_rebalance()
        await asyncio.gather(joining, *(member.join() for member in others))
        await _share(members)
        return time.monotonic() - begun_s
    finally:
        for member in members:
            member.close()


def rebalance_s(port: int, count: int) -> float:
    """Seconds that ``count`` members need to join again and get their assignments.

    ``group.initial.rebalance.delay.ms`` must be long enough for all of them to join for the first time.
    """
    return asyncio.run(_rebalance(port, count))
