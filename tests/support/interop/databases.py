"""MariaDB and MySQL servers for tests: each a child process with a directory of its own, on a free port of loopback."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import uuid
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

import pymysql

from corral.mysql.pymysql_internals import StrictTlsConnection
from tests.support.interop.peers import DATABASES, LOOPBACK, START_LIMIT_S, STOP_LIMIT_S, check_declared, free_port
from tests.support.waiting import LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterable
    from types import TracebackType

PASSWORD: Final = "secret of the tests"
_QUICK: Final = ("--sync-binlog=0", "--innodb-flush-log-at-trx-commit=2", "--innodb-buffer-pool-size=32M")


def _template(kind: str) -> Path:
    """An initialised data directory, which new servers copy. It is made once for all processes of the tests."""
    template = Path(tempfile.gettempdir()) / f"corral-databases-{os.getuid()}" / kind
    if template.exists():
        return template
    template.parent.mkdir(exist_ok=True)
    new = Path(tempfile.mkdtemp(prefix=f"{kind}-", dir=template.parent))
    data = new / "data"
    if kind == "mariadb":
        command = [
            "mariadb-install-db",
            "--no-defaults",
            f"--datadir={data}",
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
            "--user=root",
        ]
    else:
        command = [str(DATABASES[kind]), "--no-defaults", "--initialize-insecure", f"--datadir={data}", "--user=root"]
    done = subprocess.run([*command, f"--tmpdir={new}"], check=False, capture_output=True, timeout=START_LIMIT_S)
    assert done.returncode == 0, f"{command} ended with {done.returncode}: {done.stderr.decode()[-2000:]}"
    (data / "auto.cnf").unlink(missing_ok=True)
    with suppress(OSError):  # Another process was faster.
        data.rename(template)
    shutil.rmtree(new, ignore_errors=True)
    return template


def _data_directory(wanted: Path) -> Path:
    """``CORRAL_DATABASE_FILES`` names a faster place, such as a tmpfs. A test that has mounted a disk keeps it."""
    faster = os.environ.get("CORRAL_DATABASE_FILES")
    return Path(faster, uuid.uuid4().hex) if faster and not wanted.parent.is_mount() else wanted


class Database:
    """A server. Start it with ``with``; it can be killed and started again on the same port."""

    def __init__(
        self,
        kind: str,
        directory: Path,
        server_id: int,
        options: Iterable[str] = (),
        *,
        host: str = LOOPBACK,
        within: Iterable[str] = (),
    ) -> None:
        """``host`` is its address, and ``within`` the command that runs it in a network of its own."""
        check_declared(kind)
        self.host = host
        self._within = list(within)
        self.kind = kind
        self.is_mariadb = kind == "mariadb"
        self.directory = _data_directory(directory)
        # The files are mostly zeros. A disk that is filled or measured must still have their blocks.
        self._sparse = "never" if self.directory == directory else "always"
        self.port = free_port()
        self._server_id = server_id
        self._options = list(options)
        self._process: subprocess.Popen[bytes] | None = None
        # The path of a socket must be short.
        self._run = Path(tempfile.mkdtemp(prefix="corral-db-"))

    def __enter__(self) -> Self:
        self.directory.mkdir(parents=True)
        subprocess.run(["cp", "-aT", f"--sparse={self._sparse}", _template(self.kind), self.directory], check=True)
        try:
            self.start()
            with self.connect(password="") as connection, connection.cursor() as cursor:
                cursor.execute("SET sql_log_bin=0")
                cursor.execute(f"CREATE USER 'corral'@'%' IDENTIFIED BY '{PASSWORD}'")
                cursor.execute("GRANT ALL ON *.* TO 'corral'@'%' WITH GRANT OPTION")
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
        shutil.rmtree(self._run)
        shutil.rmtree(self.directory)

    def start(self) -> None:
        """Return when it has answered a query."""
        command = [
            *self._within,
            str(DATABASES[self.kind]),
            "--no-defaults",
            f"--datadir={self.directory}",
            f"--socket={self._run / 's'}",
            # A server that starts deletes the temporary tables that it finds there, and their owner crashes.
            f"--tmpdir={self._run}",
            f"--port={self.port}",
            f"--bind-address={self.host}",
            f"--server-id={self._server_id}",
            "--user=root",
            "--log-bin=binlog",
            "--binlog-format=ROW",
            # The name that MySQL 8.0 and later have is not known to the others.
            f"--log-{'replica' if self.kind in ('mysql-8.4', 'mysql-9') else 'slave'}-updates=ON",
            "--character-set-server=utf8mb4",
            "--max-allowed-packet=64M",
            f"--connect-timeout={LIMIT_S}",
            *_QUICK,
        ]
        if self.is_mariadb:
            command += ["--binlog-row-metadata=FULL", "--gtid-strict-mode=ON"]
        else:
            command += ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]
            # Setting up its instruments is half of the work of a start.
            command += ["--performance-schema=OFF"]
            # Its thread can spin for seconds during a shutdown.
            command += ["--event-scheduler=OFF"]
            command += ["--binlog-row-metadata=FULL", "--mysqlx=OFF"] if self.kind != "mysql-5.7" else []
        with (self._run / "log").open("ab") as log:
            self._process = subprocess.Popen([*command, *self._options], stdout=log, stderr=log)
        limit = time.monotonic() + START_LIMIT_S
        while not self._is_up():
            log_end = (self._run / "log").read_text(errors="replace")[-2000:]
            assert self._process.poll() is None, f"{self.kind} ended: {log_end}"
            assert time.monotonic() < limit, f"{self.kind} does not start: {log_end}"
            time.sleep(0.05)

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def _is_up(self) -> bool:
        # The port opens first. The socket file is there a moment before it listens, and stays after a kill.
        with socket.socket() as port, socket.socket(socket.AF_UNIX) as local:
            if local.connect_ex(str(self._run / "s")) or port.connect_ex((self.host, self.port)):
                return False
        try:
            with self.connect(password="") as connection:
                connection.query("SELECT 1")
        except pymysql.OperationalError:
            return False
        return True

    def kill(self, how: signal.Signals = signal.SIGKILL) -> None:
        """End it as a power failure of the process would; with SIGTERM in an orderly way."""
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(STOP_LIMIT_S)
            self._process = None

    def connect(self, password: str = PASSWORD, **options: Any) -> pymysql.Connection[Any]:
        """A connection with all rights that commits each statement."""
        user = "corral" if password else "root"
        place: dict[str, Any] = {"host": self.host, "port": self.port} if password else {}
        if not password:
            place = {"unix_socket": str(self._run / "s")}
        settings = {"user": user, "password": password, "autocommit": True, "charset": "utf8mb4", **place, **options}
        # PyMySQL's own class reads all certificates of the machine for each connection, which takes 0.1 s.
        return StrictTlsConnection(**{"connect_timeout": LIMIT_S} | settings)

    def run(self, *statements: str) -> Any:
        """Run statements. Returns the rows of the last one."""
        # Tests poll with this, and a TLS handshake costs many times as much as their queries.
        connection = self.connect(ssl_disabled=True)
        with connection, connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            rows = cursor.fetchall()
        if any(statement[:10] == "XA PREPARE" for statement in statements):
            # No other session can end the transaction until the server has handled the disconnect.
            session = f"SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = {connection.thread_id()}"
            wait_until(lambda: not self.run(session), "the session of a prepared transaction has ended")
        return rows
