"""An sshd on loopback that stands for other machines."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from corral.system.timeouts import SCALE_VARIABLE
from tests.support.interop.peers import DEBIAN, LOOPBACK, STOP_LIMIT_S, free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from types import TracebackType

SSHD: Final = DEBIAN / "usr/sbin/sshd"
BARE_PATH: Final = "/usr/bin:/bin"
"""What commands find over ssh where no file of a shell says otherwise."""
REMOTE_COMMAND: Final = f"env PYTHONPATH={REPOSITORY / 'src'} {sys.executable} -m corral"
CLIENTS: Final = """\
Host here
  HostName 127.0.0.1
Host terminal
  HostName 127.0.0.1
  RequestTTY force
Host unknown
  HostName 127.0.0.1
  UserKnownHostsFile /dev/null
Host forbidden
  HostName 127.0.0.1
  IdentityFile {directory}/other_key
Host closed
  HostName 127.0.0.1
  Port 1
Host * !forbidden
  IdentityFile {directory}/key
Host *
  Port {port}
  HostKeyAlias here
  UserKnownHostsFile {directory}/known_hosts
  GlobalKnownHostsFile /dev/null
  IdentitiesOnly yes
  IdentityAgent none
"""
"""What ssh knows of the hosts. `terminal` is one whose commands end with their terminal."""


class SshServer:
    """An ssh server for the user of the test only, on the loopback addresses."""

    def __init__(self, directory: Path) -> None:
        self.port = free_port()
        self.directory = directory
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def client(self) -> str:
        """The ssh command that knows the server and its hosts."""
        return f"ssh -F '{self.directory}/ssh_config'"

    def write_files(self) -> None:
        for name in ("host_key", "key", "other_key"):
            generator = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(self.directory / name)]
            subprocess.run(generator, check=True, timeout=OUTSIDE_LIMIT_S)
        host_key = (self.directory / "host_key.pub").read_text("ascii")
        (self.directory / "known_hosts").write_text(f"here {host_key}", "ascii")
        shutil.copy(self.directory / "key.pub", self.directory / "authorized_keys")
        (self.directory / "ssh_config").write_text(CLIENTS.format(directory=self.directory, port=self.port))
        shell = self.directory / "shell"
        scale = shlex.quote(os.environ.get(SCALE_VARIABLE, ""))
        variables = f'HOME="$HOME" PATH={BARE_PATH} {SCALE_VARIABLE}={scale}'
        shell.write_text(f'#!/bin/sh\nexec env -i {variables} /bin/sh -c "$SSH_ORIGINAL_COMMAND"\n')
        shell.chmod(0o755)
        settings = [
            *(f"ListenAddress {address}" for address in loopback_addresses()),
            f"Port {self.port}",
            f"HostKey {self.directory}/host_key",
            f"AuthorizedKeysFile {self.directory}/authorized_keys",
            f"ForceCommand {shell}",
            "AuthenticationMethods publickey",
            "PidFile none",
            "StrictModes no",
            "UsePAM no",
            # The usual key exchange would take most of the time of each command.
            "KexAlgorithms curve25519-sha256",
        ]
        # From OpenSSH 9.8 on, the server consists of several programs.
        for key, name in (("SshdSessionPath", "sshd-session"), ("SshdAuthPath", "sshd-auth")):
            settings += [f"{key} {program}" for program in DEBIAN.glob(f"usr/lib/openssh/{name}")]
        (self.directory / "sshd_config").write_text("\n".join(settings) + "\n")

    def _own_accounts(self) -> dict[str, str]:
        """Variables that give sshd a list of users of its own. It needs the user ``sshd``, which the host may lack."""
        user = pwd.getpwuid(os.geteuid())
        (self.directory / "passwd").write_text(
            f"{user.pw_name}:*:{user.pw_uid}:{user.pw_gid}::{user.pw_dir}:/bin/sh\n"
            "sshd:*:65534:65534::/run/sshd:/usr/sbin/nologin\n"
        )
        return {
            "LD_PRELOAD": str(next(DEBIAN.glob("usr/lib/*/libnss_wrapper.so"))),
            "NSS_WRAPPER_PASSWD": str(self.directory / "passwd"),
            "NSS_WRAPPER_GROUP": "/etc/group",
        }

    def __enter__(self) -> Self:
        assert SSHD.exists(), "run tools/peers.sh first: sshd is missing"
        self.write_files()
        if os.geteuid() == 0:
            # Where it gives up what root may do; the service of the system makes it when that starts.
            Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
        with (self.directory / "sshd.log").open("wb") as log:
            self._process = subprocess.Popen(
                [SSHD, "-D", "-e", "-f", str(self.directory / "sshd_config")],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=os.environ | self._own_accounts(),
            )
        try:
            wait_until(self._runs_a_command, "sshd runs a command")
        except BaseException:
            self._end()
            raise
        return self

    def _runs_a_command(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, (self.directory / "sshd.log").read_text()
        command = [*shlex.split(self.client), "-n", "-o", "BatchMode=yes", "here", "true"]
        return subprocess.run(command, check=False, timeout=OUTSIDE_LIMIT_S).returncode == 0

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._end()

    def _end(self) -> None:
        assert self._process is not None
        self._process.terminate()
        self._process.wait(STOP_LIMIT_S)


def loopback_addresses() -> list[str]:
    """Those that this machine has: not every container knows IPv6."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return [LOOPBACK]
    return [LOOPBACK, "::1"]
