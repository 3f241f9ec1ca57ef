"""Balance a cluster and drain brokers."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from corral.console.api import api
from corral.console.audit import audit
from corral.console.errors import ConsoleError
from corral.kafka.admin.cluster import describe_log_dirs
from corral.kafka.admin.executor import MOVES_PER_BROKER, THROTTLED_RATE
from corral.kafka.admin.membership import cordon, uncordon
from corral.kafka.admin.moves import Sizes, cancel_moves, elect_preferred, end_automatic_plan, moves_from
from corral.kafka.admin.rebalancing import PlanError, plan_balance, plan_drain
from corral.kafka.admin.replicas import list_reassignments
from corral.kafka.admin.throttle import Throttle
from corral.system.http.users import Role
from corral.system.settings.values import INT_MAX, LONG_MAX

if TYPE_CHECKING:
    from corral.console.api import Call
    from corral.console.messaging.brokers import Brokers
    from corral.kafka.admin.rebalancing import Proposal

_MOVES_SHOWN: Final = 200


def _drained(given: dict[str, Any]) -> list[int]:
    ids = given.get("drain", [])
    if not isinstance(ids, list) or not all(type(broker) is int and 0 <= broker <= INT_MAX for broker in ids):
        raise ConsoleError("drain must be a list of broker ids")
    return ids


async def _progress(call: Call) -> object:
    """The moves that are left, of any tool, and the brokers that get no replicas."""
    brokers, runner = call.cluster.brokers, call.cluster.plan_runner
    moves = {**runner.left, **await list_reassignments(brokers)}
    copied = await Sizes(moves).read(brokers, moves)
    directories, _ = (await describe_log_dirs(brokers, (await brokers.state()).brokers, ())).split()
    cordoned = [broker for broker, disks in directories.items() if disks and all(disk.is_cordoned for disk in disks)]
    return {"partitions": len(moves), **copied._asdict(), "cordoned": cordoned, "problem": runner.problem}


async def _begin(call: Call) -> object:
    """Drain the brokers ``drain``, or without any balance the cluster. Returns the plan."""
    given = await call.json()
    drained, rate = _drained(given), given.get("throttle", THROTTLED_RATE)
    if rate is not None and not (type(rate) is int and 0 < rate <= LONG_MAX):
        raise ConsoleError("throttle must be a positive number of bytes per second")
    at_once = given.get("moves_per_broker", MOVES_PER_BROKER)
    if type(at_once) is not int or at_once < 1:
        raise ConsoleError("moves_per_broker must be a positive number")
    runner = call.cluster.plan_runner
    async with runner.changing, call.cluster.brokers.separate() as client:
        if runner.left and runner.drained != drained:
            raise ConsoleError("another plan is being carried out: wait for its end, or stop its moves")
        try:
            if given.get("only_check"):
                return _show(await _plan(client, drained))
            # Otherwise the old plan would begin moves that the new one does not know.
            await runner.stop()
            proposal = await _plan(client, drained)
            audit(call, "drains the brokers" if drained else "balances the brokers", _subject(drained))
            warnings = await cordon(client, drained)
            await runner.begin(proposal, drained, Throttle(keeps_lower="throttle" not in given), rate, at_once)
        except PlanError as error:
            raise ConsoleError(str(error)) from error
    call.cluster.brokers.forget_state()
    return _show(proposal._replace(warnings=warnings))


async def _plan(client: Brokers, drained: list[int]) -> Proposal:
    return await (plan_drain(client, drained) if drained else plan_balance(client))


def _subject(drained: list[int]) -> str:
    return ",".join(map(str, drained)) or "all"


def _show(proposal: Proposal) -> dict[str, object]:
    survey, moves = proposal.survey, proposal.moves
    return {
        "partitions": len(moves),
        "replicas": sum(len(move.adding) for move in moves.values()),
        "bytes": sum(map(proposal.bytes_to_copy, moves)),
        "warnings": proposal.warnings,
        "brokers": [
            {"id": broker, "rack": survey.state.racks.get(broker), "now": old._asdict(), "later": new._asdict()}
            for broker, (old, new) in proposal.loads().items()
        ],
        "moves": [
            {"name": str(key), "from": survey.original(key), "to": move.target, "bytes": proposal.bytes_to_copy(key)}
            for key, move in islice(moves.items(), _MOVES_SHOWN)
        ],
    }


async def _cancel(call: Call) -> None:
    """Take all moves back, or those from the brokers ``drain``, which then get replicas again."""
    brokers, drained = call.cluster.brokers, _drained(await call.json())
    audit(call, "stops moving replicas of the brokers", _subject(drained))
    runner = call.cluster.plan_runner
    async with runner.changing:
        if not drained or not set(drained).isdisjoint(runner.drained):
            await runner.stop()
        if not drained:
            await end_automatic_plan(brokers)
        await cancel_moves(brokers, await (moves_from(brokers, drained) if drained else list_reassignments(brokers)))
        await uncordon(brokers, drained)
    brokers.forget_state()


async def _finish(call: Call) -> None:
    """Do at once what the controller would do some time after the last move."""
    brokers = call.cluster.brokers
    audit(call, "elects the preferred leaders of the brokers", "all")
    await Throttle().release(brokers)
    await elect_preferred(brokers)
    brokers.forget_state()


ROUTES: Final = [
    api("{cluster}/brokers/moves", _progress),
    api("{cluster}/brokers/moves", _begin, method="POST", role=Role.ADMIN),
    api("{cluster}/brokers/moves/cancel", _cancel, method="POST", role=Role.ADMIN),
    api("{cluster}/brokers/moves/finish", _finish, method="POST", role=Role.ADMIN),
]
