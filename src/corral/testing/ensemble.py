"""A real ensemble that a test controls; see :class:`Ensemble`."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, ClassVar, Final, Self

from corral.testing import control
from corral.testing.controlled import State
from corral.testing.members import HOST, Members
from corral.testing.ports import hold_free_port
from corral.testing.relay_ports import Port, election_caller, quorum_caller
from corral.testing.server import start_server
from corral.testing.settings import build_config
from corral.zookeeper.server.config import ServerConfig
from corral.zookeeper.server.config.membership import PeerAddress

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from corral.testing.control import SessionInfo, Standing
    from corral.testing.members import Member
    from corral.testing.settings import Setting

ENSEMBLE_DEFAULTS: Final[Mapping[str, str]] = {
    "initLimit": "100",
    # With a tick of 100 ms, a silent member is given up after a second.
    "syncLimit": "10",
    "standaloneEnabled": "false",
    # An observer that starts before the others then finds them soon.
    "fastleader.minNotificationInterval": "25",
}
"""Defaults in addition to :data:`~corral.testing.settings.TEST_DEFAULTS`."""


class Ensemble(Members[ServerConfig]):
    """A real ensemble for tests, on free ports of this machine and with its data in a temporary directory::

        with Ensemble(3) as ensemble:                  # or: async with Ensemble(3) as ensemble:
            client = KazooClient(ensemble.address)
            ensemble.kill(ensemble.leader())

    The members have the numbers 1 to ``servers``; observers come after them. Each runs in this process, on its own
    thread and event loop, or with ``in_process=False`` in a child process. Their messages pass through a relay in this
    process, so that :meth:`partition` can cut their connections.

    Every method returns once its effect is there. Only :meth:`start`, :meth:`leader` and :meth:`wait_until_serving`
    also wait for an election. Only one thread can use an ensemble at a time.
    """

    _KIND: ClassVar[str] = "server"

    def __init__(
        self,
        servers: int = 3,
        *,
        observers: int = 0,
        in_process: bool = True,
        properties: Mapping[str, str] | None = None,
        **settings: Setting,
    ) -> None:
        """Prepare an ensemble. :meth:`start` runs it.

        Args:
            servers: the number of members that vote.
            observers: the number of further members, which do not vote.
            in_process: whether the members run in this process rather than in child processes.
            properties: settings of all members as in ``zoo.cfg``. Unknown keys give a warning in the log.
            settings: settings by name, as for :class:`~corral.testing.Server`.

        Raises:
            ConfigError: a setting is unknown, or its value is wrong.
            ValueError: ``servers`` is less than 1, or ``observers`` is negative.
        """
        if servers < 1 or observers < 0:
            raise ValueError(f"an ensemble needs at least one server, not {servers} servers and {observers} observers")
        super().__init__()
        with self._closed_on_error():
            self._prepare(servers, observers, in_process, properties or {}, settings)

    def _prepare(
        self,
        servers: int,
        observers: int,
        in_process: bool,
        properties: Mapping[str, str],
        settings: Mapping[str, Setting],
    ) -> None:
        self._voters = range(1, servers + 1)
        sids = range(1, servers + observers + 1)
        hold = self._resources.enter_context
        own = {sid: PeerAddress(HOST, hold(hold_free_port(HOST)), hold(hold_free_port(HOST))) for sid in sids}
        seen = self._connect(
            [Port(sid, own[sid].quorum_port, quorum_caller, waits_for_listener=True) for sid in sids]
            + [Port(sid, own[sid].election_port, election_caller) for sid in sids]
        )
        lines = {
            f"server.{sid}": f"{HOST}:{quorum}:{election}:{'participant' if sid in self._voters else 'observer'}"
            for sid, quorum, election in zip(sids, seen[: len(sids)], seen[len(sids) :], strict=True)
        }
        given = {**ENSEMBLE_DEFAULTS, **properties, **lines}
        for sid in sids:
            data_dir = self._directory / str(sid)
            data_dir.mkdir()
            (data_dir / "myid").write_text(f"{sid}\n")
            config = build_config(data_dir, HOST, hold(hold_free_port(HOST)), given, settings)
            quorum = dataclasses.replace(config.quorum, listens_at=(own[sid],))
            self._add(sid, dataclasses.replace(config, quorum=quorum), in_process=in_process)

    # Addresses

    @property
    def address(self) -> str:
        """``host:port,host:port,...`` of all members, for clients."""
        return ",".join(self.addresses.values())

    @property
    def addresses(self) -> dict[int, str]:
        """``host:port`` of each member for clients, by number."""
        return {sid: f"{HOST}:{member.config.client_port}" for sid, member in self._members.items()}

    @property
    def voters(self) -> tuple[int, ...]:
        """The numbers of the members that vote."""
        return tuple(self._voters)

    @property
    def observers(self) -> tuple[int, ...]:
        """The numbers of the members that do not vote."""
        return tuple(sid for sid in self._members if sid not in self._voters)

    # Life

    def start(self) -> Self:
        """Start all members. Returns once there is a leader and all serve clients.

        Raises:
            StartError: a member cannot start.
            ServerError: there is no leader within half a minute, or the ensemble has been started before.
        """
        self._start_all()
        self.wait_until_serving()
        return self

    # Faults

    def partition(self, *groups: Collection[int]) -> None:
        """Cut the network between groups of members. Replaces an earlier partition.

        Members without a group are one more group, so ``partition({1})`` is enough to cut off server 1. Connections
        stay open: messages to other groups are held back, and arrive after :meth:`heal`. Clients still reach all
        members.

        Raises:
            ValueError: a server is in two groups, or not a member.
        """
        self._network.partition(self._check_groups(groups), self._members)

    def expire_session(self, session_id: int) -> None:
        """End a session as if its client had been silent too long.

        Raises:
            SessionNotFoundError: neither the leader nor another member has this session.
            ServerError: there is no leader.
        """
        at = leader = self.leader()
        if not self._knows(leader, session_id):
            at = next((sid for sid in self._members if self._knows(sid, session_id)), leader)
        self._members[at].backend.call(control.expire_session, session_id)

    def _knows(self, sid: int, session_id: int) -> bool:
        is_asked = self._members[sid].state is State.RUNNING and self.standing(sid).mode is not None
        return is_asked and any(each.id == session_id for each in self.sessions(sid))

    # Looking inside

    def standing(self, sid: int) -> Standing:
        """The mode of a running member, its epoch, and the last transaction that it has applied."""
        return self._call(sid, "ask", control.standing)

    def sessions(self, sid: int) -> list[SessionInfo]:
        """All live sessions that a running member knows."""
        return self._call(sid, "list the sessions of", control.sessions)

    def tree(self, sid: int) -> dict[str, bytes | None]:
        """The data of all znodes of a running member, sorted by path, without those that every server has."""
        return self._call(sid, "read the tree of", control.tree)

    def leader(self, *among: int) -> int:
        """Wait for a leader that serves clients, and return its number. ``among`` limits the members to choose from.

        If there are two, because one was cut off and has not noticed yet, it is the one with the newer epoch. After a
        partition, ask for the leader among the majority.

        Raises:
            ServerError: there is no leader within half a minute.
        """

        def leading(standings: Mapping[int, Standing]) -> Iterable[int]:
            return [sid for sid in among or standings if sid in standings and standings[sid].mode == "leader"]

        found = self._wait(self.standing, leading, "no leader")
        return max(found, key=lambda sid: found[sid].epoch)

    def wait_until_serving(self, *sids: int) -> None:
        """Wait until these members, or all running ones, serve clients in the same epoch.

        Raises:
            ServerError: they do not within half a minute.
        """
        wanted = set(sids)

        def together(standings: Mapping[int, Standing]) -> Iterable[int]:
            asked = wanted or set(standings)
            served = [sid for sid in asked if sid in standings and standings[sid].mode is not None]
            return served if len(served) == len(asked) and len({standings[s].epoch for s in served}) == 1 else ()

        self._wait(self.standing, together, "not all serve")

    def _start(self, member: Member[ServerConfig]) -> None:
        start_server(member.backend, member.config)
