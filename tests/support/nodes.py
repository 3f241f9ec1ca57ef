"""Files of Kafka 4 nodes on free ports, and nodes that run on the test's event loop."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from typing import TYPE_CHECKING, Self

from corral.kafka.metadata.znodes import CLUSTER_ID
from corral.kafka.server.config import read
from corral.testing.kafka.node_program import NodeProgram
from corral.testing.ports import hold_free_port
from tests.support.waiting import LIMIT_S, until

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from corral.kafka.server.config import BrokerConfig
    from corral.zookeeper.quorum.peer import Peer

HOST = "127.0.0.1"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
MODULES = {"PLAIN": "plain.PlainLoginModule", "SCRAM-SHA-512": "scram.ScramLoginModule"}


def jaas(mechanism: str, user: str, password: str, more: str = "") -> str:
    module = f"org.apache.kafka.common.security.{MODULES[mechanism]}"
    return f'{module} required username="{user}" password="{password}" {more};'


class Nodes:
    """A context manager. With ``async with`` it also stops the nodes that it has started."""

    def __init__(self, directory: Path, ids: Iterable[int]) -> None:
        self.directory = directory
        self._held = contextlib.ExitStack()
        self.controllers = {n: f"{HOST}:{self._held.enter_context(hold_free_port(HOST))}" for n in ids}
        self.brokers = {n: f"{HOST}:{self._held.enter_context(hold_free_port(HOST))}" for n in self.controllers}
        self.running: dict[int, NodeProgram] = {}

    def voters(self, *ids: int) -> str:
        return "controller.quorum.voters=" + ",".join(f"{n}@{self.controllers[n]}" for n in ids)

    def bootstrap(self, *ids: int) -> str:
        return "controller.quorum.bootstrap.servers=" + ",".join(self.controllers[n] for n in ids)

    def path(self, node_id: int) -> Path:
        return self.directory / f"{node_id}.properties"

    def data(self, node_id: int) -> Path:
        return self.directory / f"data-{node_id}"

    def write(self, node_id: int, *lines: str, roles: str = "controller") -> Path:
        listeners = {
            "broker": f"PLAINTEXT://{self.brokers[node_id]}",
            "controller": f"CONTROLLER://{self.controllers[node_id]}",
        }
        own = (
            f"process.roles={roles}",
            f"node.id={node_id}",
            f"listeners={','.join(listeners[role] for role in roles.split(','))}",
            "controller.listener.names=CONTROLLER",
            f"log.dirs={self.data(node_id)}",
            # A busy machine must not cause elections, or end sessions.
            "controller.quorum.fetch.timeout.ms=30000",
            "broker.session.timeout.ms=30000",
        )
        self.path(node_id).write_text("\n".join((*own, *lines, "")))
        return self.path(node_id)

    def config(self, node_id: int) -> BrokerConfig:
        return read(self.path(node_id)).config

    async def start(self, *ids: int, waits: bool = True) -> None:
        """With ``waits``, return when each controller has the cluster's metadata. Raises what a start raises.

        A node's own start ends as soon as any majority serves it. Its controller may not have joined by then, and after
        a fault it would count as one that has lost its data.
        """
        programs = {n: NodeProgram(self.config(n), LIMIT_S if waits else 0) for n in ids}
        self.running |= programs
        await asyncio.gather(*(program.start() for program in programs.values()))
        if waits:
            await self.until_served(*(n for n in ids if programs[n].settings.is_controller))

    async def stop(self, *ids: int) -> None:
        for node_id in ids:
            await self.running.pop(node_id).stop()

    async def lose_disk(self, node_id: int) -> None:
        await self.stop(node_id)
        shutil.rmtree(self.data(node_id))

    async def until_served(self, *ids: int) -> None:
        """Wait until these controllers lead or follow, and know their cluster. By then their epochs are on disk."""

        def is_served(peer: Peer | None) -> bool:
            return peer is not None and peer.leader is not None and CLUSTER_ID.encode() in peer.history.tree.nodes

        await until(lambda: all(is_served(self.running[n].peer) for n in ids))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._held.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        with self:
            await self.stop(*self.running)
