"""Notices that the process of another broker has ended, long before its session in ZooKeeper expires.

The kernel of a machine closes the connections of a process that was killed, and refuses new ones. So each broker that
is watched has one connection without traffic. A broker counts as ended when that connection is lost and its address
refuses others for a moment. A machine that is switched off or cut off is silent instead: for that, the session decides.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from corral.kafka.controller.request_batch import LiveBroker
from corral.system import timeouts
from corral.system.net.dialing import dial

log: Final = logging.getLogger(__name__)

_REFUSALS: Final = 4
"""Attempts that must be refused one after the other."""
_RETRY_S: Final = 0.05
_RETURN_RETRY_S: Final = 0.2
"""Pause between the attempts to reach a broker that counts as ended."""
_SILENCE_RETRY_S: Final = 1.0
"""Pause after an attempt that was not answered."""


class Incarnation(NamedTuple):
    """One run of a broker, and where it listens for other brokers."""

    epoch: int
    host: str
    port: int


class Reachability:
    """Watches brokers, and knows which of them have ended."""

    def __init__(self, listener: str) -> None:
        """``listener`` is the name of the one between brokers."""
        self.on_change: Callable[[int], object] = lambda _: None
        """Called with the id of a broker that counts as ended now, or can be reached again."""
        self._listener = listener
        self._watches: dict[int, _Watch] = {}

    def watch(self, brokers: Iterable[LiveBroker]) -> None:
        """Watch these brokers and no others. What is known of them stays known."""
        incarnations = {each.registration.broker_id: self._incarnation(each) for each in brokers}
        for broker in [each for each, watch in self._watches.items() if incarnations.get(each) != watch.incarnation]:
            self._watches.pop(broker).close()
        for broker, incarnation in incarnations.items():
            if incarnation is not None and broker not in self._watches:
                self._watches[broker] = _Watch(broker, incarnation, self._changed)

    def _incarnation(self, broker: LiveBroker) -> Incarnation | None:
        endpoints = broker.registration.endpoints
        endpoint = next((each for each in endpoints if each.listener == self._listener), None)
        return None if endpoint is None else Incarnation(broker.epoch, endpoint.host, endpoint.port)

    def _changed(self, broker: int) -> None:
        self.on_change(broker)

    def has_ended(self, broker: int) -> bool:
        """Whether the address of a broker refuses connections."""
        watch = self._watches.get(broker)
        return watch is not None and watch.has_ended

    async def lost(self, broker: LiveBroker) -> None:
        """Watch only this broker, and return when it counts as ended.

        If it counts as ended already, it must have come back before. Otherwise a broker that cannot reach a controller
        which does run would remove it again and again.
        """
        lost = asyncio.Event()
        self.on_change = lambda broker_id: lost.set() if self.has_ended(broker_id) else None
        self.watch([broker])
        await lost.wait()

    def close(self) -> None:
        """Watch no broker any more."""
        self.watch(())


class _Watch(asyncio.Protocol):
    """The connection to one broker, opened again whenever it is lost."""

    def __init__(self, broker: int, incarnation: Incarnation, changed: Callable[[int], None]) -> None:
        self.incarnation = incarnation
        self.has_ended = False
        self._broker = broker
        self._changed = changed
        self._lost = asyncio.Event()
        self._transport: asyncio.BaseTransport | None = None
        self._task = asyncio.get_running_loop().create_task(self._run(), name=f"watch of broker {broker}")

    def close(self) -> None:
        self._task.cancel()
        if self._transport is not None:
            self._transport.close()

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        refusals = short_lived = 0
        while True:
            began_at = loop.time()
            try:
                await self._connect()
            except ConnectionRefusedError:
                refusals += 1
                if refusals == _REFUSALS:
                    self._set_ended(has_ended=True)
                await asyncio.sleep(_RETRY_S if refusals < _REFUSALS else _RETURN_RETRY_S)
                continue
            except OSError as error:
                log.debug("broker %d: %s", self._broker, error)
                refusals = 0
                await asyncio.sleep(_SILENCE_RETRY_S)
                continue
            refusals = 0
            self._set_ended(has_ended=False)
            await self._lost.wait()
            # A broker that has too many connections accepts others, and closes them at once.
            short_lived = short_lived + 1 if loop.time() - began_at < _SILENCE_RETRY_S else 0
            await asyncio.sleep(min(_RETRY_S * short_lived**2, _SILENCE_RETRY_S))

    async def _connect(self) -> None:
        self._lost.clear()
        transport, _ = await dial(
            lambda: self, self.incarnation.host, self.incarnation.port, timeout_s=timeouts.connect_s()
        )
        own_address = transport.get_extra_info("sockname")
        if own_address is not None and own_address == transport.get_extra_info("peername"):
            # Linux connects a socket to itself if it happens to get the port that it looks for.
            transport.abort()
            raise ConnectionRefusedError("nothing listens")

    def _set_ended(self, *, has_ended: bool) -> None:
        if has_ended is not self.has_ended:
            self.has_ended = has_ended
            log.info(
                "broker %d %s at %s:%d",
                self._broker,
                "has ended: nothing listens" if has_ended else "listens again",
                self.incarnation.host,
                self.incarnation.port,
            )
            self._changed(self._broker)

    # What the event loop calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.BaseProtocol."""
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        self._transport = None
        self._lost.set()
