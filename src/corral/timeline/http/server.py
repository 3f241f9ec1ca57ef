"""The API as a server in a thread of its own."""

from __future__ import annotations

import asyncio
import threading
from typing import TYPE_CHECKING, Self

from corral.system.http.guard import HostPolicy
from corral.system.http.users import UsersFile
from corral.system.http.web_server import WebServer
from corral.system.input_files import FILE_BYTES_MAX
from corral.system.net.address import Address
from corral.system.net.urls import is_loopback
from corral.system.program import run_on_fast_loop
from corral.timeline.database import MEMORY_LIMIT, TIME_LIMIT_S
from corral.timeline.http.app import make_app, refuse_body
from corral.timeline.http.authorization import OPEN_PATHS
from corral.timeline.http.execution import Execution
from corral.timeline.spark.opening import open_database

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.timeline.http.supervisors import RunningTask
    from corral.timeline.tasks.supervisors import Supervisors


class TimelineServer:
    """Answers queries over the datasources in a directory, as Apache Druid does."""

    def __init__(
        self,
        home: Path,
        address: str = "127.0.0.1",
        port: int = 8082,
        *,
        users: Path | None = None,
        hosts: Sequence[str] = (),
        certificate: Path | None = None,
        key: Path | None = None,
        tasks: Sequence[RunningTask] = (),
        supervisors: Supervisors | None = None,
        memory_limit: str = MEMORY_LIMIT,
        time_limit_s: float = TIME_LIMIT_S,
        spark: str | None = None,
    ) -> None:
        """Port 0 is any free one. ``users`` is a file of :mod:`corral.system.http.users`. Raises ConfigError.

        ``hosts`` are further names under which clients reach the server, such as that of a proxy.
        ``supervisors`` runs the tasks that clients submit. Start it before, and close it afterwards.
        ``spark`` is the address of a Spark Connect server that runs the queries; a wrong one raises TimelineError.
        """
        self.port = port
        self._address = address
        self._is_secure = certificate is not None
        known = UsersFile(users) if users is not None else None
        self.database = open_database(home, spark, memory_limit=memory_limit, time_limit_s=time_limit_s)
        self._execution = Execution()
        app = make_app(
            self.database,
            self._execution,
            users=known,
            tasks=tasks,
            supervisors=supervisors,
            is_private=is_loopback(address),
        )
        policy = HostPolicy(frozenset(hosts), "--hostname", OPEN_PATHS)
        self._server = WebServer(app, certificate, key, policy, body_bytes_max=FILE_BYTES_MAX, refuse=refuse_body)
        self._thread = threading.Thread(target=self._run, name="timeline-server", daemon=True)
        self._listening = threading.Event()
        self._failure: Exception | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = asyncio.Event()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def url(self) -> str:
        """Where clients find it."""
        return f"{'https' if self._is_secure else 'http'}://{Address(self._address, self.port)}"

    def start(self) -> None:
        """Return once clients can connect. Raises OSError, ConfigError."""
        self._thread.start()
        self._listening.wait()
        if self._failure is not None:
            self._close()
            raise self._failure

    def stop(self) -> None:
        """Cancel all queries and close all connections."""
        if self._loop is not None and self._thread.is_alive():
            self._loop.call_soon_threadsafe(self._stopping.set)
        self._close()

    def _close(self) -> None:
        self._thread.join()
        self.database.close()
        self._execution.close()

    def _run(self) -> None:
        run_on_fast_loop(self._serve())

    async def _serve(self) -> int:
        self._loop = asyncio.get_running_loop()
        try:
            await self._server.start(self._address, self.port)
        except Exception as error:
            self._failure = error
            return 1
        finally:
            self.port = self._server.port or self.port
            self._listening.set()
        await self._stopping.wait()
        self.database.cancel_all()
        await self._server.stop()
        return 0
