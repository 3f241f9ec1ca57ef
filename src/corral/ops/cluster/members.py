"""The servers and brokers that a command controls: those in a directory, or on the hosts in a file."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from corral.ops.cluster.ensemble_files import member_configurations
from corral.ops.errors import OpsError
from corral.ops.processes.file_kinds import is_broker_file, is_server_file
from corral.ops.processes.programs import program_of
from corral.ops.processes.server_arguments import ServerArguments
from corral.ops.processes.server_status import ServerStatus
from corral.system.child_python import python_command
from corral.system.input_files import read_input
from corral.system.settings.text_files import text_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

COMMAND_LIMIT_S: Final = 180.0
"""How long a command on one host may take, beyond the time for which it waits for a process."""
_POLL_MAX_S: Final = 2_000_000
"""``subprocess`` cannot wait longer than 2**31 ms."""
SSH_OPTIONS: Final = ("-o", "BatchMode=yes", "-o", "ConnectTimeout=10")
"""Never ask for a password, because the command runs on many hosts at once. Give up a host that does not answer."""
NOT_FOUND: Final = 127
"""The exit status of a shell that does not find a command."""
UNKNOWN_KEY: Final = "Host key verification failed."
"""ssh prints this if it does not know a host, or knows it with another key."""
BRACKETED: Final = re.compile(r"(?P<user>.*@)?\[(?P<address>[^\]]+)\](:(?P<port>\d+))?")
"""An IPv6 address in brackets, as in configurations. ssh takes it without them."""
WITH_PORT: Final = re.compile(r"(?P<host>[^:]+):(?P<port>\d+)")
COMMENT: Final = re.compile(r"(^|\s)#.*")


class Outcome(NamedTuple):
    """The result of a command on one host."""

    status: int
    lines: list[str]


class Health(NamedTuple):
    """The status of a server, or why it is unknown."""

    status: ServerStatus | None
    error: str | None = None

    @property
    def mode(self) -> str | None:
        """The mode of the server; None if it does not serve."""
        return self.status.mode if self.status is not None and self.status.serves else None


class Member(Protocol):
    """A server of the ensemble."""

    @property
    def name(self) -> str:
        """The name for messages."""

    @property
    def poll_s(self) -> float:
        """The time between two questions for its status."""

    def run(self, verb: str, waits_s: float = 0.0) -> Outcome:
        """Run a command of ``corral`` on the host of the server. The command may wait for ``waits_s``."""

    def health(self) -> Health:
        """Ask the server for its status."""


@dataclass(frozen=True, slots=True)
class LocalMember:
    """A server on this machine, with its configuration in a directory."""

    name: str
    configuration: Path
    poll_s: float = 0.05

    def run(self, verb: str, waits_s: float = 0.0) -> Outcome:
        """Run a verb for its configuration."""
        return run_command(python_command("-m", "corral", *verb.split(), str(self.configuration)), waits_s=waits_s)

    def health(self) -> Health:
        """Ask the server for its status, on its client port."""
        try:
            return Health(program_of(ServerArguments((str(self.configuration),)), is_to_run=False).status())
        except OpsError as error:
            return Health(None, str(error))


class Remote(NamedTuple):
    """How to run commands on other hosts."""

    ssh: tuple[str, ...] = ("ssh",)
    """The command for ssh, with its options."""
    command: str = "corral"
    """The command for ``corral`` on the host, for its shell."""


@dataclass(frozen=True, slots=True)
class RemoteMember:
    """A server on another host, controlled over ssh."""

    name: str
    host: str
    configuration: str
    remote: Remote
    poll_s: float = 0.5

    def run(self, verb: str, waits_s: float = 0.0) -> Outcome:
        """Run a verb for its configuration."""
        script = f"{self.remote.command} {verb} {quoted_path(self.configuration)}"
        outcome = run_on_host(self.remote, self.host, script, waits_s=waits_s)
        if outcome.status == NOT_FOUND:
            outcome.lines.append("corral was not found on this host; name its path with --remote-command")
        return outcome

    def health(self) -> Health:
        """Run ``corral status`` on the host."""
        outcome = self.run("status --json")
        for line in outcome.lines:
            try:
                return Health(ServerStatus.from_json(json.loads(line)))
            except (ValueError, KeyError, TypeError):
                # Other lines are greetings of the host and warnings of ssh.
                continue
        return Health(
            None, "\n".join(outcome.lines) or f"the command ended with status {outcome.status} and printed nothing"
        )


def run_on_host(remote: Remote, host: str, script: str, *, is_secret: bool = False, waits_s: float = 0.0) -> Outcome:
    """Run a script in the shell of a host. A secret one goes to standard input, because ``ps`` shows arguments."""
    if is_secret:
        # A terminal would echo the script.
        outcome = run_command([*remote.ssh, *SSH_OPTIONS, "-T", *destination(host), "sh -s"], script.encode())
    else:
        outcome = run_command([*remote.ssh, *SSH_OPTIONS, *destination(host), script], waits_s=waits_s)
    if UNKNOWN_KEY in outcome.lines:
        outcome.lines.append("connect to this host with ssh once, and check its key")
    return outcome


def run_command(command: Sequence[str], stdin: bytes = b"", *, waits_s: float = 0.0) -> Outcome:
    limit_s = min(COMMAND_LIMIT_S + waits_s, _POLL_MAX_S)
    try:
        done = subprocess.run(
            command,
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=limit_s,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Outcome(1, [f"{shlex.join(command)} did not end within {limit_s:g} s"])
    except OSError as error:
        return Outcome(1, [f"cannot run {command[0]}: {error.strerror}"])
    return Outcome(done.returncode, done.stdout.decode("utf-8", "replace").splitlines())


def destination(host: str) -> list[str]:
    """The arguments of ssh for a host, which can have a port, and brackets around an IPv6 address."""
    found = BRACKETED.fullmatch(host)
    if found is not None:
        name, port = (found["user"] or "") + found["address"], found["port"]
    elif (found := WITH_PORT.fullmatch(host)) is not None:
        name, port = found["host"], found["port"]
    else:
        name, port = host, None
    return [name] if port is None else ["-p", port, name]


def host_name(host: str) -> str:
    """The name or address in ``[USER@]HOST[:PORT]``."""
    return destination(host)[-1].rpartition("@")[2]


def quoted_path(path: str) -> str:
    """Quote a path for the shell of the host, which expands ``~/`` at its beginning."""
    home, inside = ("~/", path[2:]) if path.startswith("~/") else ("", path)
    return home + shlex.quote(inside)


def members_of(
    target: Path, remote: Remote, find: Callable[[Path], dict[str, Path]] = member_configurations
) -> list[Member]:
    """The members in a directory that ``init`` has written, or on the hosts in a file.

    ``find`` returns the configurations in a directory, by the names of the members.

    Raises:
        OpsError: there are no servers, or the file cannot be read.
    """
    found: list[Member] = []
    if target.is_dir():
        found += [LocalMember(name, path) for name, path in find(target).items()]
    else:
        places = read_hosts(target)
        hosts = Counter(host for host, _ in places)
        for host, configuration in places:
            name = host if hosts[host] == 1 else f"{host} {configuration}"
            found.append(RemoteMember(name, host, configuration, remote))
    if not found:
        raise OpsError(f"{target} names no server")
    return found


def read_hosts(path: Path) -> list[tuple[str, str]]:
    """Read lines with a host and the path of a configuration on it."""
    if is_broker_file(path) or is_server_file(path):
        raise OpsError(f"{path} is a configuration, not a list of hosts")
    try:
        lines = text_of(read_input(path)).splitlines()
    except OSError as error:
        raise OpsError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise OpsError(f"cannot read {path}: {error}") from error
    seen: dict[tuple[str, str], int] = {}
    for number, line in enumerate(lines, 1):
        words = COMMENT.sub("", line).split(maxsplit=1)
        if not words:
            continue
        if len(words) == 1 or words[0].startswith("-"):
            raise OpsError(f"{path}, line {number}: {line!r} is not a host and the path of a configuration")
        other = seen.setdefault((words[0], words[1].strip()), number)
        if other != number:
            raise OpsError(f"{path}, line {number}: line {other} has the same server")
    return list(seen)
