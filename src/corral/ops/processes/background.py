"""A program in the background: start it, stop it, and find out whether it runs."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import click

from corral.ops.processes.diagnosis import full_disks, is_port_taken, silence

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from corral.ops.processes.pidfile import PidFile
    from corral.ops.processes.server_status import ServerStatus

__all__ = ["Program", "print_status", "start", "stop"]

POLL_S: Final = 0.05
PATIENCE_S: Final = 60.0
"""How long to wait for a program to answer, or to end. Loading a large database can take as long."""
LOG_LINES_SHOWN: Final = 20
ENDING_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Signals that end a command from outside."""


@dataclass(frozen=True, slots=True)
class Program:
    """A program that runs in the background, or can be started there."""

    command: tuple[str, ...]
    """Runs the program in the foreground."""
    address: tuple[str, int]
    """Host and port at which a client on this machine reaches it."""
    pid_file: PidFile
    log_file: Path
    """Receives the output of the program."""
    directories: tuple[Path, ...]
    """Created before the start if they are missing."""
    ask: Callable[[], ServerStatus]
    """Asks the program whether it serves."""
    disks: tuple[Path, ...] = ()
    """Directories in which it needs room."""
    needs_others: bool = False
    """The program serves only with others, which may start later; its start is complete once it answers."""
    patience_s: float = PATIENCE_S

    def status(self) -> ServerStatus:
        """What it answers, and what is wrong with it as far as this machine shows."""
        found = self.ask()
        trouble = full_disks(self.disks)
        if trouble is None and not found.is_running:
            trouble = silence(self.pid_file, self.address, self.log_file)
        return found._replace(trouble=trouble)

    def has_started(self) -> bool:
        """Whether its start is complete."""
        status = self.ask()
        return status.mode is not None or (self.needs_others and status.is_running)


def start(program: Program) -> int:
    """Start a program and wait until its start is complete. Returns the exit status of the command."""
    click.echo("Starting corral ... ", nl=False)
    if program.address[1] == 0:
        return failed("a server in the background needs a client port other than 0")
    try:
        for directory in program.directories:
            directory.mkdir(parents=True, exist_ok=True)
        return _start_if_free(program)
    except OSError as error:
        return failed(str(error))


def stop(pid_file: PidFile, patience_s: float = PATIENCE_S) -> int:
    """Ask the program that holds a pid file to end, and wait for its end. Returns the exit status of the command."""
    click.echo("Stopping corral ... ", nl=False)
    try:
        return _end_process(pid_file, patience_s)
    except OSError as error:
        return failed(str(error), "NOT STOPPED")


def print_status(program: Program, *, as_json: bool = False) -> int:
    """Ask a program whether it serves, and print its answer. Returns the exit status of the command."""
    status = program.status()
    if as_json:
        click.echo(json.dumps(status.to_json()))
        return 0 if status.mode is not None else 1
    host, port = program.address
    click.echo(f"Client port found: {port}. Client address: {host}.")
    # Health checks search the output for the name of a mode, or for the word Error, as zkServer.sh prints them.
    if not status.is_running:
        is_there = status.trouble is not None and status.trouble.process is not None
        click.echo(f"Error contacting service.{'' if is_there else ' It is probably not running.'}")
        if status.trouble is not None:
            click.echo(f"{status.trouble.problem}; {status.trouble.remedy}")
        return 1
    if status.mode is None:
        reason = "it has not joined a quorum" if status.kind == "server" else "it has not joined its cluster"
        click.echo(f"Error: the server is running but serves no clients, because {reason}.")
        return 1
    click.echo(f"Mode: {status.mode}")
    return 0


def _start_if_free(program: Program) -> int:
    log_size = program.log_file.stat().st_size if program.log_file.exists() else 0
    foreign = program.pid_file.apache_server()
    if foreign is not None:
        click.echo(f"already running as process {foreign}, a server of Apache's.")
        return 1
    with program.pid_file.lock() as descriptor:
        if descriptor is None:
            click.echo(f"already running as process {program.pid_file.number()}.")
            return 1
        if is_port_taken(program.address):
            program.pid_file.discard()
            host, port = program.address
            return failed(f"port {port} of {host} is in use by another process")
        with _held_signals() as before:
            process = _spawn(program, descriptor, before)
            program.pid_file.write(process)
    return _await_start(program, process, log_size)


def _spawn(program: Program, lock: int, signal_mask: set[int]) -> int:
    """Run the command so that it outlives the terminal. It inherits the lock."""
    os.set_inheritable(lock, True)
    return os.posix_spawn(
        program.command[0],
        program.command,
        os.environ,
        file_actions=(
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
            (os.POSIX_SPAWN_OPEN, 1, str(program.log_file), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644),
            (os.POSIX_SPAWN_DUP2, 1, 2),
        ),
        # Ctrl-C and the end of the terminal do not reach a process group of its own with SIGHUP blocked, as with nohup.
        # A session of its own would do the same, but Pythons that run on old systems cannot begin one here.
        setpgroup=0,
        setsigmask=signal_mask | {signal.SIGHUP},
    )


def _await_start(program: Program, process: int, log_size: int) -> int:
    """Wait until the new process has started or ended; ``log_size`` is the size of the log before the start."""
    deadline = time.monotonic() + program.patience_s
    while True:
        ended, wait_status = os.waitpid(process, os.WNOHANG)
        if ended:
            program.pid_file.remove()
            code = os.waitstatus_to_exitcode(wait_status)
            return failed(
                f"process {process} ended with status {code}; the end of {program.log_file}:\n"
                + _last_lines(program.log_file, log_size)
            )
        if program.has_started():
            click.echo("STARTED")
            return 0
        if time.monotonic() > deadline:
            return failed(
                f"process {process} runs but has not answered after {program.patience_s:g} s; see {program.log_file}",
                "NOT ANSWERING YET",
            )
        time.sleep(POLL_S)


@contextlib.contextmanager
def _held_signals() -> Iterator[set[int]]:
    """Delay Ctrl-C and the like until the number of a new process is written down. Yields the former signal mask."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING_SIGNALS)
    try:
        yield before
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _end_process(pid_file: PidFile, patience_s: float) -> int:
    if not pid_file.is_held():
        foreign = pid_file.apache_server()
        if foreign is not None:
            return failed(f"process {foreign} is a server of Apache's: stop it with zkServer.sh stop", "NOT STOPPED")
        pid_file.remove()
        click.echo(f"no server to stop (none holds {pid_file.path})")
        return 0
    number = pid_file.number()
    if number is None:
        return failed(f"{pid_file.path} is held but has no number in it", "NOT STOPPED")
    with contextlib.suppress(ProcessLookupError):
        os.kill(number, signal.SIGTERM)
    deadline = time.monotonic() + patience_s
    while pid_file.is_held():
        if time.monotonic() > deadline:
            return failed(
                f"process {number} has not ended after {patience_s:g} s; `kill -9 {number}` ends it at once",
                "NOT STOPPED YET",
            )
        time.sleep(POLL_S)
    pid_file.remove()
    click.echo("STOPPED")
    return 0


def failed(reason: str, headline: str = "FAILED TO START") -> int:
    """Print why a command did not succeed. Returns its exit status."""
    click.echo(headline)
    click.echo(reason, err=True)
    return 1


def _last_lines(log_file: Path, start: int) -> str:
    """The last lines that were added to the log since it had the size ``start``."""
    try:
        with log_file.open("rb") as log:
            log.seek(start)
            lines = log.read().decode("utf-8", "replace").splitlines()
    except FileNotFoundError:
        return "(there is no such file)"
    return "\n".join(lines[-LOG_LINES_SHOWN:])
