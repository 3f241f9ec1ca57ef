"""A computer of a simulated ensemble, with the real member program on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.simulation.world.computer import Computer
from corral.simulation.zookeeper.disk_history import History
from corral.simulation.zookeeper.invariants import Invariant
from corral.zookeeper.quorum.peer import Peer

if TYPE_CHECKING:
    import random
    from collections.abc import Callable
    from pathlib import Path
    from typing import Any

    from corral.simulation.world.disk import Damage
    from corral.simulation.world.network import Host
    from corral.simulation.world.trace import Trace
    from corral.simulation.zookeeper.invariants import Broke
    from corral.system.host import Machine
    from corral.zookeeper.quorum.ensemble import Ensemble
    from corral.zookeeper.server.config import ServerConfig


def server_line(sid: int, *, votes: bool) -> str:
    """The configuration's line for a member: where it is, and whether it votes."""
    return f"server.{sid}=10.0.0.{sid}:2888:3888:{'participant' if votes else 'observer'};10.0.0.{sid}:2181"


class Member(Computer[Peer]):
    """A computer of the ensemble."""

    def __init__(
        self,
        sid: int,
        ensemble: Ensemble,
        config: ServerConfig,
        host: Host,
        directory: Path,
        chance: random.Random,
        trace: Trace,
        broke: Broke,
        stepped: Callable[[Any], None],
        ended: Callable[[Any], None],
        *,
        init_limit: int,
        sync_limit: int,
    ) -> None:
        super().__init__(host, directory, chance, trace, broke, stepped, ended, data_directory=config.data_dir)
        self.sid = sid
        self.ensemble = ensemble
        """The members in its configuration file; what the member has written down since then counts more."""
        self._config = config
        self._limits: dict[str, Any] = {"init_limit": init_limit, "sync_limit": sync_limit}
        self._durable_zxid = 0
        """The last zxid that was durably on its disk when that was damaged, unless the program ran then."""

    @property
    def peer(self) -> Peer | None:
        """The member program, if it runs."""
        return self.program

    def make_program(self, machine: Machine) -> Peer:
        return Peer(self.sid, self.ensemble, self._config, machine=machine, **self._limits)

    def program_started(self, program: Peer) -> None:
        if program.history.last_zxid < self._durable_zxid:
            self._violated(
                Invariant.DAMAGE,
                f"{self.host.name} had {self._durable_zxid:#x} on its disk, and starts with"
                f" {program.history.last_zxid:#x}",
            )
        self._durable_zxid = 0

    def release_locks(self, program: Peer) -> None:
        program.history.database.unlock()

    def spoil(self, damage: Damage) -> None:
        if not self.is_up:
            self._durable_zxid = History(self).last_durable()
        super().spoil(damage)

    def lose_disk(self) -> None:
        super().lose_disk()
        self._durable_zxid = 0
