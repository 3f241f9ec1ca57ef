"""Checks that a member with an intact disk never gives up committed data without setting it aside."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client.results import Stat
from corral.simulation.world.outages import LOSSES
from corral.simulation.zookeeper.disk_history import History
from corral.simulation.zookeeper.invariants import Invariant
from corral.simulation.zookeeper.workload import REGISTERS
from corral.zookeeper.server.server import Server
from corral.zookeeper.storage.set_aside import Kind, list_set_aside
from corral.zookeeper.tree.znode import STAT, STAT_SIZE

if TYPE_CHECKING:
    from pathlib import Path

    from corral.simulation.world.computer import Mishap
    from corral.simulation.zookeeper.invariants import Broke
    from corral.simulation.zookeeper.member import Member


class SilentLoss:
    """Compares the registers that one member served when it died with those that it serves next."""

    def __init__(self, member: Member, broke: Broke) -> None:
        self._broke = broke
        self._registers: dict[str, Stat] = {}
        self._set_aside: set[Path] = set()
        member.before_end.append(self._remember)
        member.after_mishap.append(self._forget)
        member.on_serving.append(self._compare)

    def _remember(self, member: Member) -> None:
        serves_alone = isinstance(member.program, Server) and member.program.serving
        if (member.served_epoch is not None or serves_alone) and not member.is_spoiled:
            durable = History(member).last_durable()
            self._registers = {path: stat for path, stat in _registers(member).items() if stat.mzxid <= durable}
            self._set_aside = _set_aside(member)

    def _forget(self, _member: Member, mishap: Mishap) -> None:
        if mishap.fate in LOSSES:
            self._registers = {}

    def _compare(self, member: Member) -> None:
        earlier, self._registers, now = self._registers, {}, _registers(member)
        lost = [path for path, stat in earlier.items() if path not in now or not _continues(now[path], stat)]
        if lost and _set_aside(member) <= self._set_aside:
            self._broke(Invariant.SET_ASIDE, f"{member!r} has lost writes to {lost[0]}, and has set nothing aside")
        elif lost:
            member.trace.counts["losing history set aside"] += 1


def _continues(now: Stat, earlier: Stat) -> bool:
    return now == earlier or (now.ctime == earlier.ctime and now.version > earlier.version)


def _registers(member: Member) -> dict[str, Stat]:
    program = member.program
    assert program is not None
    tree = program.tree if isinstance(program, Server) else program.history.tree
    nodes = {path: tree.nodes.get(path.encode()) for path in REGISTERS}
    return {path: Stat(*STAT.unpack(each.refreshed()[-STAT_SIZE:])) for path, each in nodes.items() if each is not None}


def _set_aside(member: Member) -> set[Path]:
    return {
        path for kind in (Kind.HISTORY, Kind.TAIL, Kind.DIVERGED) for path in list_set_aside(member.snapshots, kind)
    }
