"""The program behind :class:`corral.testing.Broker`: a broker with its coordination service, and requests that fail."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import Reader, skip_tags
from corral.kafka.server.broker import Broker
from corral.services import Services
from corral.system.disk.filesystem import FileSystem
from corral.system.host import Machine
from corral.testing.error_responses import error_response
from corral.zookeeper.server.server import Server

if TYPE_CHECKING:
    from pathlib import Path

    from corral.client import Client
    from corral.kafka.server.config import BrokerConfig
    from corral.kafka.server.network.connection import PendingResponse
    from corral.kafka.server.quorum import Quorum
    from corral.zookeeper.server.config import ServerConfig

_PRODUCE: Final = 0
_API_VERSIONS: Final = 18
_HEADER_BYTES: Final = 10
"""API key, version, correlation id, and the length of the client id."""


class Failure(NamedTuple):
    """What happens to a request instead of what it asks for."""

    error: ErrorCode | None = None
    """The answer; None: there is no answer."""
    is_ignored: bool = False
    """Without an answer: whether the connection stays open."""


class UnsyncedFiles(FileSystem):
    """The real disk without waiting for it. Data survives every crash of the broker, but not a power cut."""

    def sync_data(self, descriptor: int) -> None:
        """Do nothing."""

    def sync_directory(self, path: Path) -> None:
        """Do nothing."""


class FailingBroker(Broker):
    """Lets chosen requests of clients fail before the broker acts on them."""

    def __init__(
        self, config: BrokerConfig, zookeeper: Client, machine: Machine | None, quorum: Quorum | None = None
    ) -> None:
        super().__init__(config, zookeeper, machine, quorum)
        self.failures: dict[int, deque[Failure]] = {}
        """The next failures of each kind of request, by API key."""
        network = config.network
        self._spared = network.inter_broker_listener if len(network.addresses) > 1 else None
        """The listener for other brokers, whose requests do not fail."""

    async def start(self) -> None:
        """Start, and step between the listeners and the handlers."""
        await super().start()
        self.socket_server.intercept(self._dispatch, lambda: bool(self.failures.get(_PRODUCE)))

    def _dispatch(self, answer: PendingResponse, data: memoryview, start: int, end: int) -> None:
        failures = self.failures.get(int.from_bytes(data[start : start + 2])) if end - start >= _HEADER_BYTES else None
        if not failures or answer.connection.listener == self._spared:
            self.dispatcher.handle(answer, data, start, end)
            return
        failure = failures.popleft()
        if failure.error is not None:
            response = _refusal(data[start:end], failure.error)
            if response is not None:
                answer.send((response,))
                return
        if not failure.is_ignored:
            answer.connection.abort()


def _refusal(data: memoryview, error: ErrorCode) -> bytearray | None:
    """The response that refuses a request; None if the client expects no response, or it has no place for an error."""
    key, version = int.from_bytes(data[:2]), int.from_bytes(data[2:4])
    api = APIS[key]
    position = _HEADER_BYTES + max(int.from_bytes(data[8:10], signed=True), 0)
    is_flexible = version in api.request.FLEXIBLE
    if is_flexible:
        reader = Reader(data, position)
        skip_tags(reader)
        position = reader.position
    request = api.request.decode(data, version, position)
    response = error_response(api, request, version, error)
    if response is None or getattr(request, "acks", None) == 0:
        return None
    out = bytearray(4) + data[4:8]
    if is_flexible and key != _API_VERSIONS:
        out += b"\0"
    response.write(out, version)
    out[:4] = (len(out) - 4).to_bytes(4)
    return out


class BrokerProgram(Services):
    """A broker on files that are not synced, with a coordination service of its own unless it is one of a cluster."""

    def __init__(self, config: BrokerConfig, coordination: ServerConfig | None = None) -> None:
        files = UnsyncedFiles()
        own = None if coordination is None else Server(coordination, filesystem=files)
        super().__init__(config, own, Machine(filesystem=files))

    def make_broker(self, zookeeper: Client) -> Broker:
        """A broker whose requests can fail."""
        return FailingBroker(self.config, zookeeper, self._machine)
