"""What all brokers of the cluster can do. Clients may use a feature only if every broker has it.

With level 2 of ``transaction.version``, clients no longer name the partitions of a transaction beforehand. Leaders of
Apache Kafka 3.9 rely on that.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final, Protocol
from weakref import WeakSet

from corral.client import Client, ClientClosedError, KeeperError
from corral.kafka.metadata.cache import MetadataCache
from corral.kafka.metadata.features import TRANSACTION_VERSION, FeatureLevels
from corral.kafka.metadata.znodes import Registration, ZnodeDataError, broker_path

log: Final = logging.getLogger(__name__)

NEW_TRANSACTIONS: Final = (TRANSACTION_VERSION, 1, 2)
"""What a broker says in its registration, with the lowest and the highest level."""


class Connection(Protocol):
    """What a client has opened."""

    def close(self) -> None: ...


class PeerFeatures:
    """Looks into the registrations of the brokers whenever others run."""

    def __init__(self, zookeeper: Client, metadata: MetadataCache, levels: FeatureLevels) -> None:
        self.levels = levels
        """What the operator has turned on."""
        self.have_new_transactions = False
        """Whether every broker that runs has :data:`NEW_TRANSACTIONS`."""
        self.epoch = 0
        """Grows with each broker that comes. Clients heed features only if no others came with the same epoch."""
        self._users: WeakSet[Connection] = WeakSet()
        self._zookeeper = zookeeper
        self._metadata = metadata
        self._brokers: frozenset[int] = frozenset()
        self._reading: asyncio.Task[None] | None = None
        metadata.on_update(self._look)

    def _look(self) -> None:
        brokers = frozenset(self._metadata.brokers)
        if brokers != self._brokers:
            self.stop()
            self._brokers = brokers
            self._reading = asyncio.get_running_loop().create_task(self._read(sorted(brokers)))

    async def _read(self, brokers: list[int]) -> None:
        try:
            found = [await self._zookeeper.get(broker_path(broker)) for broker in brokers]
            registrations = [
                Registration.decode(broker, each.data) for broker, each in zip(brokers, found, strict=True)
            ]
        except (KeeperError, ClientClosedError, ZnodeDataError) as error:
            # Old transactions work with all brokers.
            log.debug("cannot read the features of the brokers: %s", error)
            self.have_new_transactions = False
            self._brokers = frozenset()
            return
        self.epoch = max((each.stat.czxid for each in found), default=0)
        self.have_new_transactions = all(NEW_TRANSACTIONS in each.features for each in registrations)
        if not self.have_new_transactions:
            users, self._users = self._users, WeakSet()
            for connection in users:
                connection.close()

    def used_by(self, connection: Connection) -> None:
        """A client has ended a transaction in the new way.

        Its connection is closed when a broker comes that does not know this way: clients ask for features only when
        they connect.
        """
        if self.have_new_transactions:
            self._users.add(connection)

    async def settled(self) -> None:
        """Wait until the brokers that run are known."""
        if self._reading is not None:
            await asyncio.wait([self._reading])

    def stop(self) -> None:
        """Look no more."""
        if self._reading is not None:
            self._reading.cancel()
            self._reading = None
