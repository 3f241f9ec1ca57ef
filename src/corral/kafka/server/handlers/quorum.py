"""Requests of ``kafka-metadata-quorum.sh`` and ``kafka-cluster.sh`` about the voters and the nodes of a cluster."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from corral.client import KeeperError
from corral.kafka.metadata.znodes import broker_path, known_broker_path
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.quorum import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
    UnregisterControllerRequest,
    UnregisterControllerResponse,
)
from corral.kafka.server.quorum import QuorumError
from corral.kafka.server.quorum_description import describe_quorum
from corral.system.net.address import Address

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from corral.client import Client
    from corral.kafka.metadata.cache import MetadataCache
    from corral.kafka.server.quorum import Quorum
    from corral.kafka.server.requests.request import Request
    from corral.system.clock import Clock

_TIMEOUT_S: Final = 30.0
"""For requests without a timeout of their own: the default ``request.timeout.ms`` of clients."""


class _RefusedError(Exception):
    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


@dataclass(frozen=True, slots=True)
class QuorumHandlers:
    """DescribeQuorum (KIP-595), AddRaftVoter and RemoveRaftVoter (KIP-853), and the unregistration of nodes."""

    clock: Clock
    cluster_id: str
    metadata: MetadataCache
    quorum: Quorum | None
    zookeeper: Client

    async def describe(self, request: Request) -> None:
        """The leader's view of the ensemble."""
        message = request.message
        assert isinstance(message, DescribeQuorumRequest)
        response = DescribeQuorumResponse()
        response.error_code, text = await _outcome(self._describe(message, response))
        response.error_message = text or ""
        request.reply(response)

    async def _describe(self, message: DescribeQuorumRequest, response: DescribeQuorumResponse) -> None:
        quorum = self._quorum()
        state = await quorum.describe()
        describe_quorum(message, response, state, quorum.listener, self.metadata.brokers, self.clock.wall_ms())

    async def add_voter(self, request: Request) -> None:
        """Give a vote to a controller that follows the leader. Voters have no directory ids here."""
        message = request.message
        assert isinstance(message, AddRaftVoterRequest)
        timeout_s = message.timeout_ms / 1000 if message.timeout_ms > 0 else _TIMEOUT_S
        code, text = await _outcome(self._add_voter(message), timeout_s)
        request.reply(AddRaftVoterResponse(error_code=code, error_message=text))

    async def _add_voter(self, message: AddRaftVoterRequest) -> None:
        quorum, node_id = await self._dynamic_quorum(message.cluster_id), message.voter_id
        listener = next((each for each in message.listeners if each.name.upper() == quorum.listener.upper()), None)
        if listener is None or not listener.host or not listener.port or node_id < 0:
            problem = f"The new voter needs an id, and a host and a port for the listener {quorum.listener}."
            raise _RefusedError(ErrorCode.INVALID_REQUEST, problem)
        state = await quorum.describe()
        if any(voter.node_id == node_id for voter in state.voters):
            raise _RefusedError(ErrorCode.DUPLICATE_VOTER, f"Node {node_id} is already a voter.")
        if not any(each.node_id == node_id and each.last_zxid is not None for each in state.observers):
            problem = f"Node {node_id} does not follow the leader. Start it as a controller first."
            raise _RefusedError(ErrorCode.REQUEST_TIMED_OUT, problem)
        await quorum.add_voter(node_id, Address(listener.host, listener.port))

    async def remove_voter(self, request: Request) -> None:
        """Make a voter an observer."""
        message = request.message
        assert isinstance(message, RemoveRaftVoterRequest)
        code, text = await _outcome(self._remove_voter(message))
        request.reply(RemoveRaftVoterResponse(error_code=code, error_message=text))

    async def _remove_voter(self, message: RemoveRaftVoterRequest) -> None:
        quorum = await self._dynamic_quorum(message.cluster_id)
        voters = sorted(voter.node_id for voter in (await quorum.describe()).voters)
        if message.voter_id not in voters or len(voters) == 1:
            problem = f"Cannot remove voter {message.voter_id} from the set of voters {voters}."
            raise _RefusedError(ErrorCode.VOTER_NOT_FOUND, problem)
        await quorum.remove_voter(message.voter_id)

    async def unregister_broker(self, request: Request) -> None:
        """A registration ends with the broker's session, so this only notes that a stopped one is gone."""
        message = request.message
        assert isinstance(message, UnregisterBrokerRequest)
        code, text = await _outcome(self._unregister_broker(message.broker_id))
        request.reply(UnregisterBrokerResponse(error_code=code, error_message=text))

    async def _unregister_broker(self, broker_id: int) -> None:
        unknown = _RefusedError(
            ErrorCode.BROKER_ID_NOT_REGISTERED, f"Broker ID {broker_id} is not currently registered"
        )
        if broker_id < 0:
            raise unknown
        await self.zookeeper.sync(broker_path(broker_id))
        if await self.zookeeper.exists(broker_path(broker_id)) is not None:
            problem = f"Broker {broker_id} is running, or its session has not expired yet. Stop it, and try again."
            raise _RefusedError(ErrorCode.INVALID_REQUEST, problem)
        # With ZooKeeper, nothing remains of a stopped broker.
        if self.quorum is not None:
            known = await self.zookeeper.exists(known_broker_path(broker_id))
            if known is None or known.data_length:
                raise unknown
            await self.zookeeper.set(known_broker_path(broker_id), b"unregistered")

    async def unregister_controller(self, request: Request) -> None:
        """Nothing is stored about a controller without a vote, so this only confirms that it has none."""
        message = request.message
        assert isinstance(message, UnregisterControllerRequest)
        code, text = await _outcome(self._unregister_controller(message.controller_id))
        request.reply(UnregisterControllerResponse(error_code=code, error_message=text))

    async def _unregister_controller(self, node_id: int) -> None:
        if any(voter.node_id == node_id for voter in (await self._quorum().describe()).voters):
            problem = f"Controller {node_id} is a voter. Remove it from the voters first."
            raise _RefusedError(ErrorCode.INVALID_REQUEST, problem)

    def _quorum(self) -> Quorum:
        if self.quorum is None:
            problem = "This broker has no controller quorum, because its configuration has no process.roles."
            raise _RefusedError(ErrorCode.UNSUPPORTED_VERSION, problem)
        return self.quorum

    async def _dynamic_quorum(self, cluster_id: str | None) -> Quorum:
        if cluster_id not in (None, self.cluster_id):
            problem = f'The given id "{cluster_id}" doesn\'t match the cluster id "{self.cluster_id}"'
            raise _RefusedError(ErrorCode.INCONSISTENT_CLUSTER_ID, problem)
        quorum = self._quorum()
        if not await quorum.is_dynamic():
            problem = "The voters are static (controller.quorum.voters), so they cannot be added or removed."
            raise _RefusedError(ErrorCode.UNSUPPORTED_VERSION, problem)
        return quorum


async def _outcome(work: Awaitable[None], timeout_s: float = _TIMEOUT_S) -> tuple[ErrorCode, str | None]:
    """The error code and the message for a response."""
    try:
        async with asyncio.timeout(timeout_s):
            await work
    except _RefusedError as error:
        return error.code, str(error)
    except (QuorumError, KeeperError, TimeoutError) as error:
        # Kafka has this code, too, for a quorum that is busy with another change or has no leader.
        return ErrorCode.REQUEST_TIMED_OUT, str(error) or "The quorum has not responded in time."
    return ErrorCode.NONE, None
