"""A program that ends ``corral.testing.Server`` in every way, and fails if anything remains.

It runs alone in its process. A test's process has shared servers, which open files and start threads at any time.
"""

from __future__ import annotations

import gc
import socket
import sys
import tempfile
import threading
from pathlib import Path

from corral.system.event_loop import new_event_loop
from corral.testing import Server, State
from tests.support.interop.kazoo_clients import open_session
from tests.support.waiting import wait_until


def open_descriptors() -> set[str]:
    gc.collect()
    return {each.name for each in Path("/proc/self/fd").iterdir()}


def check(directory: Path, *, in_process: bool) -> None:
    tempfile.tempdir = str(directory)
    # uvloop's library makes a pipe with the first event loop of a process, and keeps it.
    new_event_loop().close()
    threads, descriptors = threading.enumerate(), open_descriptors()
    for ending in (Server.stop, Server.kill, Server.pause, Server.restart, Server.drop_connections):
        with Server(in_process=in_process) as server, socket.create_connection((server.host, server.port)):
            open_session(server.address, 60_000)
            pid = server.pid
            ending(server)
            assert (server.pid is None) == (not in_process and server.state in (State.STOPPED, State.KILLED))
        with socket.socket() as probe:
            assert probe.connect_ex((server.host, server.port)) != 0
        assert in_process or (pid is not None and not Path(f"/proc/{pid}").exists())
    assert list(directory.iterdir()) == []
    assert set(threading.enumerate()) <= set(threads)
    wait_until(lambda: open_descriptors() <= descriptors, "the servers' descriptors are closed")


if __name__ == "__main__":
    check(Path(sys.argv[1]), in_process=sys.argv[2] == "True")
