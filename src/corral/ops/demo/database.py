"""A private MariaDB or MySQL server for the demo. It reads no option file, and touches no other server's data."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pymysql

from corral.ops.errors import OpsError
from corral.system import timeouts

if TYPE_CHECKING:
    from corral.ops.demo.children import Child, Children

USER: Final = "demo"
CLIENT_FILE: Final = "client.cnf"
"""The option file with which clients connect."""
_SYSTEM_DIRECTORIES: Final = ("/usr/sbin", "/usr/local/sbin", "/usr/libexec")
"""Packages put the server there, which is not on the PATH of most users."""
_VERSION_S: Final = 60
_AS_ROOT: Final = ("--user=root",) if os.geteuid() == 0 else ()
"""The server refuses to run as root without it. MariaDB's installer would change owners of system files with it."""
_SMALL_AND_QUICK: Final = (
    "--innodb-buffer-pool-size=32M",
    "--innodb-flush-log-at-trx-commit=2",
    "--loose-innodb-log-file-size=8M",
    "--loose-innodb-redo-log-capacity=8M",
    "--performance-schema=OFF",
)


def find_server() -> Path | None:
    """The server program; None if none is installed."""
    for directory in (*os.get_exec_path(), *_SYSTEM_DIRECTORIES):
        for name in ("mariadbd", "mysqld"):
            if found := shutil.which(name, path=directory):
                return Path(found).absolute()
    return None


class Database:
    """Creating it begins to initialize the data directory, so that other processes can start meanwhile."""

    def __init__(self, children: Children, program: Path) -> None:
        """Raises OpsError."""
        self._children = children
        self._program = program
        try:
            version = subprocess.run([program, "--version"], capture_output=True, timeout=_VERSION_S, check=True).stdout
        except (OSError, subprocess.SubprocessError) as error:
            raise OpsError(f"{program} does not run: {error}") from None
        self.product = "MariaDB" if b"mariadb" in version.lower() else "MySQL"
        self.client_file = children.directory / CLIENT_FILE
        self.password = secrets.token_hex(16)
        self.port = 0
        self._options = ["--no-defaults", f"--datadir={children.directory / 'database'}", *_SMALL_AND_QUICK]
        # A server that starts deletes the temporary tables that it finds, also those of the user's own server.
        self._options.append(f"--tmpdir={children.directory}")
        # Both leave root without access over TCP: it needs the socket, or a random password.
        if self.product == "MariaDB":
            command = [self._find_installer(), *self._options, "--skip-test-db", "--skip-name-resolve"]
        else:
            command = [str(program), *self._options, *_AS_ROOT, "--initialize"]
        self._setup = children.start("database setup", *command)

    def _find_installer(self) -> str:
        prefix = self._program.resolve().parent.parent
        path = os.pathsep.join([str(prefix / "bin"), str(prefix / "scripts"), *os.get_exec_path()])
        installer = shutil.which("mariadb-install-db", path=path) or shutil.which("mysql_install_db", path=path)
        if installer is None:
            raise OpsError(f"mariadb-install-db is missing beside {self._program}")
        return installer

    def start(self) -> Child:
        """Return once clients can connect to the empty database ``shop``. Raises OpsError."""
        self._setup.wait_for(lambda: self._setup.process.poll() == 0)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        statements = self._children.directory / "init.sql"
        statements.write_text(
            "CREATE DATABASE shop;\n"
            f"CREATE USER {USER}@'127.0.0.1' IDENTIFIED BY '{self.password}';\n"
            f"GRANT ALL ON shop.* TO {USER}@'127.0.0.1';\n"
            f"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {USER}@'127.0.0.1';\n"
        )
        self.client_file.write_text(
            f"[client]\nhost=127.0.0.1\nport={self.port}\nuser={USER}\npassword={self.password}\ndatabase=shop\n"
        )
        mysql_only = ("--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--loose-mysqlx=OFF")
        server = self._children.start(
            "database",
            self._program,
            *self._options,
            *_AS_ROOT,
            f"--init-file={statements}",
            f"--port={self.port}",
            "--bind-address=127.0.0.1",
            "--skip-name-resolve",
            # Relative to the data directory, because the path of a socket must be short.
            "--socket=socket",
            "--pid-file=pid",
            "--server-id=1",
            "--log-bin=binlog",
            "--sync-binlog=0",
            "--binlog-format=ROW",
            "--binlog-row-metadata=FULL",
            *(mysql_only if self.product == "MySQL" else ()),
        )
        server.wait_for(self._accepts_clients)
        return server

    def _accepts_clients(self) -> bool:
        try:
            pymysql.connect(read_default_file=str(self.client_file), read_timeout=timeouts.query_s()).close()
        except pymysql.OperationalError:
            return False
        return True
