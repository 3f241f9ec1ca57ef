"""The faults of simulated brokers and their coordination service."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.kafka.protocol.partitions import TopicPartition
from corral.simulation.kafka.computers import BrokerComputer
from corral.simulation.world.computer import Computer
from corral.simulation.world.faults import Nemesis

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence


POWER_OF_ONE: Final = "lose power of one"
"""Happens only if it is asked for. It suits brokers that do not flush: all replicas must be in sync at that moment, or
the only ones that had a record might lose it."""

DEAF_TO_A_CLIENT: Final = "deaf to a client"
"""Happens only if it is asked for. What the client has sent arrives after it has given up."""

_PATIENCE_S: Final = 2.0
"""How long a fault waits for its moment."""
_LOOK_S: Final = 0.002
_KILL_WITHIN_S: Final = (0.002, 0.02, 0.2)
_LOOK_CLOSELY_S: Final = 0.0002
_SOON_S: Final = 1.0
_KILL_SUCCESSOR_WITHIN_S: Final = (0.001, 0.003, 0.05)
"""A follower has the first records after a millisecond or two."""
_FAR_S: Final = 0.15


class BrokerNemesis(Nemesis[Computer[Any]]):
    """Draws the faults."""

    def __init__(self, *, keeps_power: bool, **parts: Any) -> None:
        """``keeps_power``: no power fails."""
        self._keeps_power = keeps_power
        self._only = parts["only"]
        super().__init__(**parts)

    def kinds(self) -> Mapping[str, tuple[Callable[[], object], int]]:
        kinds: dict[str, tuple[Callable[[], object], int]] = {
            "kill": (self._kill, 4),
            "kill several": (self._kill_several, 1),
            "kill in a change": (self._kill_in_a_change, 2),
            "kill leaders in turn": (self._kill_leaders_in_turn, 2),
            "pause": (self._pause, 3),
            "partition": (self._partition, 3),
            "cut one way": (self._cut_one_way, 3),
            "break connections": (self._break_connections, 5),
            "slow link": (self._slow_link, 1),
            "slow broker": (self._slow_broker, 1),
            "slow disk": (self._slow_disk, 2),
            "full disk": (self._fill_disk, 1),
            "failing disk": (self._fail_syncs, 1),
            "clock": (self._jump_clock, 1),
            "drift": (self._drift, 0),
            "kill client": (self._kill_client, 2),
            "restart": (self._restart, 2),
        }
        if POWER_OF_ONE in self._only:
            kinds[POWER_OF_ONE] = (self._lose_power_of_one, 4)
        if DEAF_TO_A_CLIENT in self._only:
            kinds[DEAF_TO_A_CLIENT] = (self._ignore_client, 4)
        if not self._keeps_power:
            kinds |= {
                "lose power": (self._lose_power, 4),
                "lose power in a call": (self._lose_power_in_a_call, 6),
                "lose power everywhere": (self._lose_power_everywhere, 1),
            }
        return kinds

    def stop(self) -> None:
        """See the base class. Clients that were killed start again: only they can end their transactions."""
        super().stop()
        for client in self._clients:
            client.start()

    def _kill_in_a_change(self) -> None:
        """Kill the next leader that asks for other in-sync replicas, before or soon after it gets them."""
        brokers = [each for each in self._computers if isinstance(each, BrokerComputer)]
        gives_up_at = self._timeline.now + _PATIENCE_S

        def look() -> None:
            if self._is_over or self._timeline.now > gives_up_at:
                return
            changing = [each for each in brokers if each.wants_other_isr]
            if changing:
                self._timeline.after(self._chance.uniform(0, self._chance.choice(_KILL_WITHIN_S)), changing[0].kill)
            else:
                self._timeline.after(_LOOK_S, look)

        look()

    def _kill_leaders_in_turn(self) -> bool:
        """Kill a leader, and the next one as soon as another replica follows it, which may lead after that."""
        brokers = {each.node_id: each for each in self._computers if isinstance(each, BrokerComputer)}
        known: dict[TopicPartition, tuple[int, int]] = {}
        for each in brokers.values():
            for partition, role in each.leaders.items():
                known[partition] = max(role, known.get(partition, role))
        leading = sorted({leader for _, leader in known.values() if leader in brokers})
        gives_up_at = self._timeline.now + _PATIENCE_S

        def look() -> None:
            if self._is_over or self._timeline.now > gives_up_at:
                return
            for number, broker in brokers.items():
                for partition, (epoch, leader) in broker.leaders.items():
                    if epoch > known.get(partition, (epoch, leader))[0] and leader in brokers and leader != number:
                        delay_s = self._chance.uniform(0, self._chance.choice(_KILL_SUCCESSOR_WITHIN_S))
                        self._timeline.after(delay_s, brokers[leader].kill)
                        return
            self._timeline.after(_LOOK_CLOSELY_S, look)

        look()
        first = brokers[self._chance.choice(leading)] if leading else None
        if first is None or not first.kill():
            return False
        # With the others it makes a quorum again, so that the next fault comes to something.
        self._later(first.start, _SOON_S)
        return True

    def _slow_broker(self) -> None:
        """Everything that a broker sends to other computers, or gets from them, takes longer."""
        one = self._chance.choice([each for each in self._names() if each.startswith("broker")])
        links = [link for other in self._names() if other != one for link in ((one, other), (other, one))]
        self._network.slow.update(dict.fromkeys(links, _FAR_S))
        self._tell(f"slow: all links of {one}")

        def recover() -> None:
            for link in links:
                self._network.slow.pop(link, None)

        self._later(recover)

    def _ignore_client(self) -> None:
        broker = self._chance.choice([each for each in self._names() if each.startswith("broker")])
        client = self._chance.choice(self._client_names)
        self._cut({(client, broker)}, f"{broker} does not hear {client}", _PATIENCE_S)

    def _lose_power_of_one(self) -> bool:
        brokers = [each for each in self._computers if isinstance(each, BrokerComputer)]
        return all(each.is_in_sync for each in brokers) and self._chance.choice(brokers).lose_power()

    def leaders(self) -> Sequence[Computer[Any]]:
        """The broker that is the controller, as far as it knows."""
        return [each for each in self._computers if isinstance(each, BrokerComputer) and each.is_controller]
