"""What a test can do with every program that it controls: its life, its address, its data."""

from __future__ import annotations

import abc
import enum
import os
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Generic, Self, TypeVar

from corral.system.net.address import bracketed
from corral.testing.errors import ServerError
from corral.testing.in_child import ChildBackend
from corral.testing.in_thread import ThreadBackend
from corral.testing.lifecycle import Lifecycle
from corral.testing.ports import hold_free_port

if TYPE_CHECKING:
    from collections.abc import Callable

Config = TypeVar("Config")
T = TypeVar("T")

_EVERY_ADDRESS: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}
"""Addresses that mean "all addresses", and the one at which a client on this machine connects."""


class State(enum.Enum):
    """The state of a server or broker."""

    NEW = "not started yet"
    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"
    KILLED = "killed"
    CLOSED = "closed"


_DOWN: Final = (State.NEW, State.STOPPED, State.KILLED)


class ControlledProgram(Lifecycle, Generic[Config]):
    """A program on one port, with one directory for its data. Subclasses say which program, and add what is special."""

    def __init__(
        self,
        configure: Callable[[Path, int], Config],
        *,
        in_process: bool,
        data_dir: str | os.PathLike[str] | None,
        host: str,
        port: int,
    ) -> None:
        """``configure`` makes the configuration for a directory and a port."""
        super().__init__()
        self._state = State.NEW
        self._in_process = in_process
        self._is_temporary = data_dir is None
        self._host = host
        with self._closed_on_error():
            self._data_dir = self._temporary_directory() if data_dir is None else Path(data_dir).absolute()
            self._port = port or self._resources.enter_context(hold_free_port(host))
            self._config = configure(self._data_dir, self._port)
            self._backend = ThreadBackend() if in_process else ChildBackend()
            self._resources.callback(self._backend.kill)

    def __repr__(self) -> str:
        where = (
            "in this process" if self._in_process else f"in process {self.pid}" if self.pid else "in a child process"
        )
        name = f"corral.testing.{type(self).__name__}"
        return f"<{name} {self._location} {self._state.value} {where}, data in {self._data_dir}>"

    @abc.abstractmethod
    def _start_program(self) -> None:
        """Start the program with the backend."""

    @abc.abstractmethod
    def clear(self) -> None:
        """Delete all that clients have written, and reset their connections."""

    @property
    def _location(self) -> str:
        """``host:port`` for clients."""
        return f"{bracketed(self.host)}:{self.port}"

    @property
    def state(self) -> State:
        """The state, according to the methods called so far."""
        return self._state

    @property
    def host(self) -> str:
        """The address for clients on this machine."""
        host = self._host or "0.0.0.0"
        return _EVERY_ADDRESS.get(host, host)

    @property
    def port(self) -> int:
        """The port. It is known before the start, and the same after a restart."""
        return self._port

    @property
    def data_dir(self) -> Path:
        """The directory for its data."""
        return self._data_dir

    @property
    def config(self) -> Config:
        """All settings, defaults included."""
        return self._config

    @property
    def pid(self) -> int | None:
        """The process in which the server runs; None while there is no such process."""
        return self._backend.pid

    # Life

    def start(self) -> Self:
        """Start the server on its data. Returns once clients can connect.

        Raises:
            StartError: the server cannot start, for example because the port is in use.
            ServerError: it runs already, or is closed.
        """
        self._expect(*_DOWN, to="start")
        self._start_program()
        self._state = State.RUNNING
        return self

    def stop(self) -> None:
        """Stop cleanly, if the server runs. Its data stays for the next :meth:`start`."""
        if self._state in (*_DOWN, State.CLOSED):
            return
        self._state = State.STOPPED
        self._backend.stop()

    def kill(self) -> None:
        """Crash the server: no request in progress is finished or answered.

        A child process gets SIGKILL. In this process, all connections are cut, and data that waits for the disk is
        dropped.
        """
        self._expect(State.RUNNING, State.PAUSED, to="kill")
        self._state = State.KILLED
        self._backend.kill()

    def restart(self) -> None:
        """Stop the server, if it runs, and start it with the same port and data."""
        self._expect(*State, to="restart")
        self.stop()
        self.start()

    def _stop_all(self) -> None:
        try:
            self.stop()
        finally:
            self._state = State.CLOSED

    # Faults

    def pause(self) -> None:
        """Stop answering until :meth:`resume`. Connections stay open, and the system accepts new ones.

        Time goes on: a session whose timeout passes may end when the server resumes.
        """
        self._expect(State.RUNNING, to="pause")
        self._backend.pause()
        self._state = State.PAUSED

    def resume(self) -> None:
        """Continue after :meth:`pause`, with the requests that clients have sent since."""
        self._expect(State.PAUSED, to="resume")
        self._backend.resume()
        self._state = State.RUNNING

    def _call(self, to: str, function: Callable[..., Coroutine[Any, Any, T]], *arguments: Any) -> T:
        """Run a function on the event loop of the program, which must be running. ``to`` is for the message."""
        self._expect(State.RUNNING, to=to)
        return self._backend.call(function, *arguments)

    def _expect(self, *states: State, to: str) -> None:
        if self._state is State.CLOSED or self._state not in states:
            hints = {State.PAUSED: "; resume() it first", State.CLOSED: "; make a new one"}
            hint = hints.get(self._state, "; start() it first" if self._state in _DOWN else "")
            raise ServerError(f"cannot {to} {self!r}: it is {self._state.value}{hint}")
