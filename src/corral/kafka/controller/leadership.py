"""Who leads a partition: the rules, as functions of its replicas, its last state and the brokers that run.

Each function returns the state to be written. The leader epoch grows with every change that the controller makes.
"""

from __future__ import annotations

from collections.abc import Callable, Container

from corral.kafka.metadata.znodes import NO_LEADER, PartitionAssignment, PartitionState

IsOnline = Callable[[int], bool]
"""Whether the replica on a broker can be used: the broker runs, and so does the disk that has the replica."""


def first_state(
    assignment: PartitionAssignment, is_online: IsOnline, leaving: Container[int], controller_epoch: int
) -> PartitionState | None:
    """The state of a new partition; None while none of its replicas is online."""
    online = tuple(filter(is_online, assignment.replicas))
    isr = tuple(each for each in online if each not in leaving) or online
    return PartitionState(isr[0], 0, isr, controller_epoch) if isr else None


def next_state(
    assignment: PartitionAssignment,
    state: PartitionState,
    is_online: IsOnline,
    leaving: Container[int],
    controller_epoch: int,
    *,
    allow_unclean: bool,
) -> PartitionState:
    """The state that fits the brokers that run now; ``state`` itself if it already does.

    Replicas that are offline leave the ISR, and so do those on brokers that are ``leaving`` if others remain. If all
    are offline, the ISR is kept as it is, because only its members have every acknowledged record, and the first of
    them that comes back leads.
    """
    online = tuple(filter(is_online, state.isr))
    isr = tuple(each for each in online if each not in leaving) or online
    if state.leader in isr:
        if isr == state.isr:
            return state
        return _changed(state, state.leader, isr, controller_epoch)
    if isr:
        leader = next((each for each in assignment.replicas if each in isr), isr[0])
        return _changed(state, leader, isr, controller_epoch)
    if allow_unclean:
        survivor = next(filter(is_online, assignment.replicas), NO_LEADER)
        if survivor != NO_LEADER:
            return PartitionState(survivor, state.leader_epoch + 1, (survivor,), controller_epoch, is_recovering=True)
    return state if state.leader == NO_LEADER else _changed(state, NO_LEADER, state.isr, controller_epoch)


def preferred_state(
    assignment: PartitionAssignment, state: PartitionState, is_online: IsOnline, controller_epoch: int
) -> PartitionState | None:
    """The state with the first replica as the leader; None if it is offline or not in sync."""
    preferred = assignment.replicas[0]
    if preferred not in state.isr or not is_online(preferred):
        return None
    return _changed(state, preferred, state.isr, controller_epoch)


def reassigned_state(
    assignment: PartitionAssignment, state: PartitionState, is_online: IsOnline, controller_epoch: int
) -> PartitionState | None:
    """The state at the end of a reassignment; None while not all of the new replicas are in sync."""
    target = assignment.target
    if not set(target) <= set(state.isr):
        return None
    leader = state.leader if state.leader in target else next(filter(is_online, target), NO_LEADER)
    isr = tuple(each for each in state.isr if each in target)
    return _changed(state, leader, isr, controller_epoch) if leader != NO_LEADER else None


def led_again(state: PartitionState, controller_epoch: int) -> PartitionState:
    """The state with the same leader in a new epoch."""
    return _changed(state, state.leader, state.isr, controller_epoch)


def _changed(state: PartitionState, leader: int, isr: tuple[int, ...], controller_epoch: int) -> PartitionState:
    return PartitionState(leader, state.leader_epoch + 1, isr, controller_epoch, state.is_recovering)
