"""A KDC for tests, on loopback, with its own files. ``tools/peers.sh`` unpacks its programs."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from tests.support.interop.peers import DEBIAN
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

REALM: Final = "CORRAL.TEST"
PROGRAMS: Final = DEBIAN / "usr/sbin"


def is_installed() -> bool:
    """Whether the programs are here, and the library of the extra ``kerberos``. CI must have them."""
    if os.environ.get("CI"):
        return True
    try:
        import gssapi  # noqa: F401
    except (ImportError, OSError):
        return False
    return all(shutil.which(name, path=PROGRAMS) for name in ("krb5kdc", "kadmin.local", "kdb5_util"))


class Kdc:
    """Makes principals and files with their keys."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.directory = directory
        self.environment = environment
        """The variables that programs need to find this KDC."""

    def run(self, program: str, *arguments: str) -> None:
        subprocess.run(
            [f"{PROGRAMS}/{program}", *arguments],
            env={**os.environ, **self.environment},
            check=True,
            capture_output=True,
            timeout=OUTSIDE_LIMIT_S,
        )

    def keytab(self, principal: str) -> Path:
        """Make a principal such as ``alice`` or ``zookeeper/localhost``, and return the file with its keys."""
        path = self.directory / f"{principal.replace('/', '-')}.keytab"
        self.run("kadmin.local", "-q", f"addprinc -randkey {principal}")
        self.run("kadmin.local", "-q", f"ktadd -k {path} {principal}")
        return path


@contextmanager
def running_kdc(directory: Path, port: int) -> Iterator[Kdc]:
    """Run a KDC on ``port`` of loopback. Inside, the variables of this process name it, too."""
    log = directory / "kdc.log"
    (directory / "krb5.conf").write_text(
        f"[libdefaults]\n default_realm={REALM}\n dns_lookup_kdc=false\n dns_lookup_realm=false\n rdns=false\n"
        " dns_canonicalize_hostname=false\n udp_preference_limit=1\n"
        f"[realms]\n {REALM} = {{\n  kdc = 127.0.0.1:{port}\n }}\n[domain_realm]\n localhost = {REALM}\n"
    )
    (directory / "kdc.conf").write_text(
        f"[kdcdefaults]\n kdc_listen=127.0.0.1:{port}\n kdc_tcp_listen=127.0.0.1:{port}\n"
        f"[realms]\n {REALM} = {{\n  database_name = {directory / 'principals'}\n"
        f"  key_stash_file = {directory / 'stash'}\n  acl_file = {directory / 'acl'}\n }}\n"
        f"[dbmodules]\n db_module_dir = {next(DEBIAN.glob('usr/lib/*/krb5/plugins/kdb'))}\n"
        f"[logging]\n kdc = FILE:{log}\n"
    )
    variables = {"KRB5_CONFIG": str(directory / "krb5.conf"), "KRB5_KDC_PROFILE": str(directory / "kdc.conf")}
    kdc = Kdc(directory, variables)
    kdc.run("kdb5_util", "create", "-s", "-P", "only-for-tests")
    login = [DEBIAN / "usr/bin/kinit", "-c", "MEMORY:", "-k", "-t", kdc.keytab("probe"), "probe"]
    before = {name: os.environ.get(name) for name in variables}
    os.environ.update(variables)
    process = subprocess.Popen([f"{PROGRAMS}/krb5kdc", "-n"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def grants_a_ticket() -> bool:
        assert process.poll() is None, log.read_text()
        return subprocess.run(login, check=False, timeout=OUTSIDE_LIMIT_S).returncode == 0

    try:
        wait_until(grants_a_ticket, "the KDC grants a ticket")
        yield kdc
    finally:
        process.terminate()
        process.wait(OUTSIDE_LIMIT_S)
        for name, text in before.items():
            if text is None:
                del os.environ[name]
            else:
                os.environ[name] = text
