"""Timeouts for the servers of ``cluster init`` and ``ensemble init``, which run in child processes."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from tests.support.waiting import SHORTEST_S

if TYPE_CHECKING:
    from pathlib import Path

_OF_NODES = ("broker.session.timeout.ms", "controller.quorum.fetch.timeout.ms")
_OF_BROKERS = ("zookeeper.session.timeout.ms",)


def lengthen_timeouts(directory: Path) -> None:
    """Change all configurations in a directory, so that a stall of the host ends no session and no term."""
    brokers, servers = (list(directory.rglob(name)) for name in ("server.properties", "zoo.cfg"))
    assert brokers or servers
    for path in brokers:
        text = path.read_text()
        keys = _OF_NODES if "process.roles" in text else _OF_BROKERS
        path.write_text(text + "".join(f"{key}={SHORTEST_S * 1000}\n" for key in keys))
    for path in servers:
        text = path.read_text()
        ticks = SHORTEST_S * 1000 // int(re.search(r"tickTime=(\d+)", text)[1])
        path.write_text(re.sub(r"(initLimit|syncLimit)=\d+", rf"\1={ticks}", text))
