"""The servers under test: Apache's and Corral's, each a child process behind one interface.

Both take a ``zoo.cfg`` with Apache's keys, listen on a loopback port of their own that survives restarts, and append
what they print to one file. `tools/peers.sh` installs everything that is not ours.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, Final, Self

from tests.support.paths import REPOSITORY
from tests.support.ports import free_base_port, free_port  # noqa: F401 (tests import both from here, too)
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from types import TracebackType

PEERS: Final = Path(os.environ.get("CORRAL_PEERS", REPOSITORY / ".peers")).resolve()
"""``.ci/run`` names a directory with links to only those peers that the running suite declares."""
OIDC_PROVIDER: Final = PEERS / "oidc-provider" / "installed.json"
APACHE_JARS: Final = PEERS / "apache"
APACHE_38_JARS: Final = PEERS / "apache-3.8"
OLD_APACHE_JARS: Final = {line: PEERS / f"apache-{line}" for line in ("3.4", "3.5", "3.6")}
CURATOR_JARS: Final = PEERS / "curator"
KAFKA_JARS: Final = PEERS / "kafka"
GO_MODULES: Final = PEERS / "go" / "mod"
DATABASES: Final = {
    "mariadb": Path("/usr/sbin/mariadbd"),
    "mysql-8.0": PEERS / "mysql-8.0" / "bin" / "mysqld",
    "mysql-8.4": PEERS / "mysql-8.4" / "bin" / "mysqld",
    "mysql-9": PEERS / "mysql-9" / "bin" / "mysqld",
    "mysql-5.7": PEERS / "mysql-5.7" / "bin" / "mysqld",
}
C_SHELL: Final = Path("/usr/lib/zookeeper/bin/cli_mt")
DEBIAN: Final = PEERS / "debian"
"""Packages that are only unpacked, because their installation would start a service on the host."""

HERE: Final = Path(__file__).resolve().parent

QUICK_JVM: Final = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    # With the default, loading classes causes repeated full garbage collections.
    "-XX:MetaspaceSize=512m",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
"""One compiler, no bytecode verification, nothing left behind: start-up in about a second on a busy machine."""
QUIET_JVM: Final = (*QUICK_JVM, "-Xshare:auto", "-Xmx256m")
CLASS_ARCHIVE: Final = "classes.jsa"
"""Beside the jars whose classes it has: see ``class_archives``."""
SILENT_ARCHIVE: Final = "-Xlog:cds*=off"
"""An archive that does not fit is no reason to print anything among a program's own output."""

CORRAL: Final = (os.environ["CORRAL_PROGRAM"],) if "CORRAL_PROGRAM" in os.environ else (sys.executable, "-m", "corral")
"""The program under test: that of this repository, unless ``CORRAL_PROGRAM`` names an installed one."""

LOOPBACK: Final = "127.0.0.1"

START_LIMIT_S: Final = OUTSIDE_LIMIT_S
STOP_LIMIT_S: Final = OUTSIDE_LIMIT_S
ANSWER_LIMIT_S: Final = 60.0
PROBE_LIMIT_S: Final = 5.0
"""For a question that is asked again: a server that is starting may never answer it."""
POLL_INTERVAL_S: Final = 0.02


def missing_peers(names: Iterable[str]) -> list[str]:
    """Those of the named peers that `tools/peers.sh` has not installed."""
    return [name for name in names if not (PEERS / name).exists()]


def check_declared(name: str) -> None:
    """Fail if the running suite does not declare a peer. No link hides one whose programs are on the host."""
    assert "CORRAL_PEERS" not in os.environ or (PEERS / name).exists(), f"add {name} to the peers in .ci/suites.toml"


def class_path(jars: Path, *extra: Path) -> str:
    """The value of ``java -cp`` for all jars of one directory, followed by more directories."""
    return os.pathsep.join([f"{jars}{os.sep}*", *(str(path) for path in extra)])


def java(jars: Path, *extra: Path) -> list[str]:
    """The command for a JVM that starts quickly, without its main class."""
    archive = jars / CLASS_ARCHIVE
    options = [f"-XX:SharedArchiveFile={archive}", SILENT_ARCHIVE] if archive.exists() else []
    return ["java", *QUIET_JVM, *options, "-cp", class_path(jars, *extra)]


def apaches_tool(name: str, *arguments: str, properties: Mapping[str, str] | None = None) -> str:
    """What one of Apache's command-line tools prints; `name` is its class below ``org.apache.zookeeper.server``."""
    flags = [f"-D{key}={value}" for key, value in (properties or {}).items()]
    command = [*java(APACHE_JARS, HERE / "java"), *flags]
    tool = [*command, f"org.apache.zookeeper.server.{name}", *arguments]
    done = subprocess.run(tool, check=False, capture_output=True, timeout=OUTSIDE_LIMIT_S)
    assert done.returncode == 0, f"{name} ended with {done.returncode}: {done.stderr.decode()[-2000:]}"
    return done.stdout.decode()


def four_letter_word(port: int, word: str, timeout_s: float = ANSWER_LIMIT_S, host: str = LOOPBACK) -> str:
    """The answer to an admin word. Raises `OSError` when nobody answers."""
    with closing(socket.create_connection((host, port), timeout=timeout_s)) as connection:
        connection.sendall(word.encode("ascii"))
        answer = bytearray()
        while chunk := connection.recv(65536):
            answer += chunk
    return answer.decode("utf-8")


def mode_at(port: int) -> str:
    """The mode that ``srvr`` names, or ``down``. Silence counts only when it lasts, because hosts stall."""
    for _ in range(round(ANSWER_LIMIT_S / PROBE_LIMIT_S)):
        try:
            lines = four_letter_word(port, "srvr", PROBE_LIMIT_S).splitlines()
        except TimeoutError:
            continue
        except OSError:
            break
        return next((line.removeprefix("Mode: ") for line in lines if line.startswith("Mode: ")), "down")
    return "down"


class ServerStartError(Exception):
    """The child process ended or never answered; the message carries the end of its log."""


class Server(ABC):
    """A standalone server in a child process.

    `config` holds further lines of the zoo.cfg (every key of Apache's works on both kinds of server); `properties` are
    Java system properties by their full name, for settings that have no zoo.cfg spelling. `host` is the address that
    clients are taken on, and `within` a command that runs the server's own where that address is.
    """

    kind: ClassVar[str]
    clean_exit_statuses: ClassVar[frozenset[int]]

    def __init__(
        self,
        data_dir: Path,
        config: Mapping[str, str | int] | None = None,
        *,
        properties: Mapping[str, str | int] | None = None,
        port: int | None = None,
        host: str = LOOPBACK,
        within: Sequence[str] = (),
    ) -> None:
        self.data_dir = data_dir
        self.config: dict[str, str | int] = dict(config or {})
        self.properties: dict[str, str | int] = dict(properties or {})
        self.port = port or free_port()
        self.host = host
        self.within = tuple(within)
        self.config_path = data_dir.with_name(f"{data_dir.name}-{self.kind}-{self.port}.cfg")
        self.log_path = self.config_path.with_suffix(".log")
        self._process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        state = "running" if self.running else "stopped"
        return f"<{self.kind} server {self.address}, {state}, data in {self.data_dir}>"

    @abstractmethod
    def command(self) -> Sequence[str]:
        """The command line that runs the server in the foreground."""

    @abstractmethod
    def environment(self) -> dict[str, str]:
        """The child's environment."""

    @property
    def address(self) -> str:
        """``host:port`` for any client."""
        return f"{self.host}:{self.port}"

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def pid(self) -> int:
        """The process id of the running child."""
        assert self._process is not None, "not started"
        return self._process.pid

    @property
    def log(self) -> str:
        """Everything that this server has printed, in all its lives."""
        return self.log_path.read_text(encoding="utf-8", errors="replace") if self.log_path.exists() else ""

    def write_config(self) -> None:
        lines: dict[str, str | int] = {
            "dataDir": str(self.data_dir),
            "clientPort": self.port,
            "clientPortAddress": self.host,
            "tickTime": 500,
            "minSessionTimeout": 500,
            "maxSessionTimeout": 60000,
            "nio.sessionlessCnxnTimeout": 30000,
            "admin.enableServer": "false",
            "4lw.commands.whitelist": "*",
            **self.config,
        }
        self.config_path.write_text("".join(f"{key}={value}\n" for key, value in lines.items()), encoding="utf-8")

    def start(self) -> Self:
        """Starts the child and returns once it serves requests. Raises `ServerStartError`."""
        self.begin()
        try:
            self._wait_until_serving()
        except BaseException:
            self.kill()
            raise
        return self

    def begin(self) -> None:
        """Starts the child; a member of an ensemble serves nobody before there is a quorum."""
        assert not self.running, "already running"
        self.data_dir.mkdir(parents=True, exist_ok=True)
        self.write_config()
        with self.log_path.open("ab") as log:
            self._process = subprocess.Popen(
                [*self.within, *self.command()],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self.environment(),
            )

    def _wait_until_serving(self) -> None:
        deadline = time.monotonic() + START_LIMIT_S
        while time.monotonic() < deadline:
            if not self.running:
                break
            try:
                if self.four_letter_word("isro", PROBE_LIMIT_S) == "rw":
                    return
            except OSError:
                pass
            time.sleep(POLL_INTERVAL_S)
        raise ServerStartError(f"{self!r} does not answer; the end of its log:\n{self.log[-4000:]}")

    def stop(self) -> None:
        """A clean stop (SIGTERM). Does nothing to a server that is not running."""
        if self._process is None:
            return
        if self.running:
            self._process.terminate()
        try:
            status = self._process.wait(STOP_LIMIT_S)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.kind} server still ran {STOP_LIMIT_S} s after SIGTERM") from None
        self._process = None
        assert status in self.clean_exit_statuses, f"{self.kind} server ended with {status}:\n{self.log[-4000:]}"

    def kill(self) -> None:
        """A crash (SIGKILL). Does nothing to a server that is not running."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def restart(self) -> None:
        """A clean stop and a new start on the same port and directory."""
        self.stop()
        self.start()

    def four_letter_word(self, word: str, timeout_s: float = ANSWER_LIMIT_S) -> str:
        return four_letter_word(self.port, word, timeout_s, self.host)

    def monitor(self) -> dict[str, str]:
        """The keys and values of ``mntr``."""
        pairs = (line.split("\t", 1) for line in self.four_letter_word("mntr").splitlines())
        return {pair[0]: pair[1] for pair in pairs if len(pair) == 2}

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is None:
            self.stop()
        else:
            self.kill()


class ApacheServer(Server):
    """Apache ZooKeeper's standalone server, from the jars in ``.peers/apache``."""

    kind = "apache"
    clean_exit_statuses = frozenset({0, 143})
    jars: ClassVar[Path] = APACHE_JARS

    def command(self) -> Sequence[str]:
        return [
            *java(self.jars),
            f"-Dlogback.configurationFile={HERE / 'java' / 'logback.xml'}",
            f"-Dlog4j.configuration={(HERE / 'java' / 'log4j.properties').as_uri()}",
            *(f"-D{name}={value}" for name, value in self.properties.items()),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            str(self.config_path),
        ]

    def environment(self) -> dict[str, str]:
        return dict(os.environ)


class Apache38Server(ApacheServer):
    """The same of the line before, as a member of mixed ensembles."""

    kind = "apache-3.8"
    jars = APACHE_38_JARS


class CorralServer(Server):
    """``corral server`` of the program ``CORRAL``."""

    kind = "corral"
    clean_exit_statuses = frozenset({0})

    def command(self) -> Sequence[str]:
        return [*CORRAL, "server", str(self.config_path)]

    def environment(self) -> dict[str, str]:
        flags = " ".join(f"-D{name}={value}" for name, value in self.properties.items())
        return {**os.environ, "SERVER_JVMFLAGS": flags}


SERVERS: Final[Mapping[str, type[Server]]] = {server.kind: server for server in (ApacheServer, CorralServer)}
