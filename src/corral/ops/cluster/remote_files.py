"""The files of a cluster on several machines, written there over ssh."""

from __future__ import annotations

import functools
import posixpath
import shlex
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.ops.cluster.cluster_files import PROPERTIES, broker_properties
from corral.ops.cluster.ensemble_files import CONFIGURATION, Ports, zoo_cfg
from corral.ops.cluster.members import host_name, run_on_host
from corral.ops.errors import OpsError
from corral.system.net.address import bracketed
from corral.system.net.urls import is_loopback

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.ops.cluster.members import Remote

BROKER_PORT: Final = 9092
SERVER_PORTS: Final = Ports(client=2181, quorum=2888, election=3888)


class RemoteFile(NamedTuple):
    """A file that belongs on a host."""

    host: str
    path: str
    content: str
    is_secret: bool = False

    @property
    def is_configuration(self) -> bool:
        """Whether a server or broker is started with it."""
        return posixpath.basename(self.path) in (PROPERTIES, CONFIGURATION)


def plan_files(
    hosts: Sequence[str], directory: str, brokers: int, servers: int, base_port: int | None, *, kraft: bool = False
) -> list[RemoteFile]:
    """The files of a cluster. The first hosts get a server of the coordination service each.

    With ``kraft``, the first broker of those hosts is a controller too, and there are no servers.
    Brokers go to the hosts in turn. Several on one host are in one rack, so that no two copies are on one machine.
    """
    per_host = -(-brokers // len(hosts))
    first_port, ports = BROKER_PORT, SERVER_PORTS
    if base_port is not None:
        first_port, ports = base_port, Ports(*range(base_port + per_host, base_port + per_host + 3))
    names = [host_name(host) for host in hosts]
    places = [bracketed(each) for each in names]
    coordinating = list(zip(hosts, places, strict=True))[:servers]
    members = [(name, ports) for name in names[:servers]]
    files = []
    for number, (host, _) in enumerate([] if kraft else coordinating, 1):
        home = posixpath.join(directory, "zookeeper")
        data = posixpath.join(home, "data")
        files.append(RemoteFile(host, posixpath.join(data, "myid"), f"{number}\n"))
        files.append(RemoteFile(host, posixpath.join(home, CONFIGURATION), zoo_cfg(data, ports.client, members)))
    coordination = ",".join(f"{place}:{ports.client}" for _, place in coordinating)
    controllers = [f"{place}:{first_port + per_host}" for _, place in coordinating]
    for index in range(brokers):
        at, position = index % len(hosts), index // len(hosts)
        home = posixpath.join(directory, f"broker-{index + 1}")
        text = broker_properties(
            index + 1,
            f"{places[at]}:{first_port + position}",
            posixpath.join(home, "data"),
            controllers if kraft else coordination,
            brokers,
            names[at] if brokers > len(hosts) else None,
        )
        files.append(RemoteFile(hosts[at], posixpath.join(home, PROPERTIES), text))
    return files


def write_remotely(files: Sequence[RemoteFile], remote: Remote) -> None:
    """Write the files to their hosts, unless one of the hosts cannot be reached or has such a member already.

    Raises OpsError.
    """
    by_host: dict[str, list[RemoteFile]] = {}
    for each in files:
        by_host.setdefault(each.host, []).append(each)
    checks = {host: _check_script(host, its, is_alone=len(by_host) == 1) for host, its in by_host.items()}
    writes = {host: " && ".join(map(_write_script, its)) for host, its in by_host.items()}
    for scripts in (checks, writes):
        run = functools.partial(run_on_host, remote, is_secret=any(file.is_secret for file in files))
        with ThreadPoolExecutor(len(scripts)) as pool:
            outcomes = list(pool.map(run, scripts, scripts.values()))
        failed = [
            f"{host}: {line}"
            for host, outcome in zip(scripts, outcomes, strict=True)
            if outcome.status
            for line in outcome.lines or [f"ssh ended with status {outcome.status}"]
        ]
        if failed:
            raise OpsError("\n".join(failed))


def _check_script(host: str, files: Sequence[RemoteFile], *, is_alone: bool) -> str:
    # The files of a secured node include its formatted data directory, which must not replace that of another cluster.
    paths = [shlex.quote(file.path) for file in files if file.is_configuration or file.is_secret]
    checks = [f"if [ -e {path} ]; then echo {path} exists already; exit 1; fi" for path in paths]
    name = host_name(host)
    # Secured nodes listen on all addresses. The others listen on their name, which Debian maps to 127.0.1.1.
    if not (is_alone or is_loopback(name) or any(file.is_secret for file in files)):
        problem = (
            f"{name} is 127.0.1.1 on that machine, so the others could not connect:"
            " correct its /etc/hosts, or name the machines by their addresses"
        )
        lookup = f"getent ahostsv4 {shlex.quote(name)} 2>/dev/null | head -1 | grep -q '^127.0.1.1 '"
        checks.append(f"if {lookup}; then echo {shlex.quote(problem)}; exit 1; fi")
    return "; ".join(checks)


def _write_script(file: RemoteFile) -> str:
    directory = shlex.quote(posixpath.dirname(file.path))
    write = f"printf %s {shlex.quote(file.content)} > {shlex.quote(file.path)}"
    if file.is_secret:
        return f"mkdir -p {directory} && chmod 700 {directory} && (umask 077 && {write})"
    return f"mkdir -p {directory} && {write}"
