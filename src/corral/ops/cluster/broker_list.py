"""The brokers in a cluster's directory or list of hosts: how to reach them, add one, and take one out."""

from __future__ import annotations

import posixpath
import re
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.kafka.client.properties import ClientProperties, read_client_properties
from corral.ops.cluster.broker_access import own_access
from corral.ops.cluster.broker_template import BrokerTemplate
from corral.ops.cluster.cluster_files import BROKERS, PROPERTIES, cluster_configurations
from corral.ops.cluster.control import ask_all
from corral.ops.cluster.members import (
    COMMENT,
    LocalMember,
    RemoteMember,
    host_name,
    members_of,
    quoted_path,
    run_on_host,
)
from corral.ops.cluster.ports import choose_ports
from corral.ops.cluster.remote_files import RemoteFile, write_remotely
from corral.ops.errors import OpsError
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.system.input_files import read_input, read_input_text
from corral.system.net.address import Address, parse_address
from corral.system.settings.text_files import text_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.ops.cluster.members import Member, Remote

_ID_IN_PATH: Final = re.compile(r"/broker-(\d+)/")
"""In the paths that ``cluster init --on`` chooses. A lost host cannot tell its id."""
_BEGINNING: Final = "corral-file-begins"
"""Separates a file from the greetings of its host."""


class BrokerList:
    """See the module. Methods raise OpsError, ConfigError and OSError."""

    def __init__(self, target: Path, remote: Remote) -> None:
        self._target = target
        self._remote = remote
        self.members: dict[int, Member] = {}
        """By broker id."""
        self._addresses: dict[int, Address] = {}
        members = members_of(target, remote, cluster_configurations)
        for member, (status, _) in zip(members, ask_all(members), strict=True):
            if status is not None and status.kind == "broker" and status.broker_id is not None:
                self.members[status.broker_id] = member
                self._addresses[status.broker_id] = parse_address(status.address)
            elif isinstance(member, RemoteMember) and (named := _ID_IN_PATH.search(member.configuration)):
                self.members.setdefault(int(named[1]), member)
        if not self._addresses:
            raise OpsError(f"{target} names no broker whose configuration can be read")

    def access(self, given: ClientProperties | None) -> ClientProperties:
        """How to connect: with the ``given`` credentials, or else with those that the cluster's files have."""
        addresses = []
        properties = given
        for broker, address in self._addresses.items():
            member = self.members[broker]
            if isinstance(member, RemoteMember):
                addresses.append(str(Address(host_name(member.host), address.port)))
            elif isinstance(member, LocalMember) and given is None:
                properties = own_access(BrokerArguments(member.configuration).read().config)
                addresses.append(properties.bootstrap_servers)
            else:
                addresses.append(str(address))
        admin = Path(f"{self._target}-admin.properties")
        properties = properties or read_client_properties(admin if admin.exists() else None, None)
        return replace(properties, bootstrap_servers=",".join(addresses))

    def next_id(self, known: Iterable[int]) -> int:
        """An id that no broker has, or had: the files of a removed one are still there."""
        if self._target.is_dir():
            used = [path.name for path in (self._target / BROKERS).iterdir() if path.name.isdecimal()]
        else:
            used = _ID_IN_PATH.findall(self._read_list())
        return max([*known, *self.members, *map(int, used)]) + 1

    def add_here(self, broker: int, port: int | None, rack: str | None) -> Member:
        """Write the files of a broker into the directory, with the settings of the last one."""
        last = max(self._addresses)
        model = self.members[last]
        assert isinstance(model, LocalMember)
        old_home, home = model.configuration.parent.absolute(), self._target.absolute() / BROKERS / str(broker)
        template = BrokerTemplate(model.configuration.read_text("latin-1"), str(old_home))
        ports = choose_ports(self._addresses[last].host, len(template.client_ports), port)
        files = {name: (old_home / name).read_bytes() for name in template.own_files}
        files[PROPERTIES] = template.fill(broker, str(home), None, ports, rack).encode("latin-1")
        # The files may have keys and passwords.
        home.mkdir(mode=old_home.stat().st_mode & 0o777)
        for name, content in files.items():
            (home / name).touch(mode=(old_home / name).stat().st_mode & 0o777)
            (home / name).write_bytes(content)
        return LocalMember(f"broker {broker}", home / PROPERTIES)

    def add_on(self, host: str, broker: int, port: int | None, rack: str | None, key_store: Path | None) -> Member:
        """Write the files of a broker to a host, and add it to the list."""
        reached = [one for number in sorted(self._addresses) if isinstance(one := self.members[number], RemoteMember)]
        neighbors = [member for member in reached if host_name(member.host) == host_name(host)]
        templates = [
            BrokerTemplate(self._read(member.host, member.configuration), posixpath.dirname(member.configuration))
            for member in neighbors or reached[-1:]
        ]
        model, template = (neighbors or reached)[-1], templates[-1]
        if not template.home.startswith("/"):
            raise OpsError(f"{self._target} must name {model.configuration} by its absolute path")
        ports = template.client_ports
        if port is not None or neighbors:
            first = port or max(used for each in templates for used in each.ports) + 1
            ports = list(range(first, first + len(ports)))
        if rack is None and template.rack == host_name(model.host):
            rack = host_name(host)
        home = posixpath.join(posixpath.dirname(template.home), f"broker-{broker}")
        files = {name: self._read(model.host, posixpath.join(template.home, name)) for name in template.own_files}
        if key_store is not None:
            if template.key_store is None:
                raise OpsError(f"--key-store has no effect: {model.configuration} names no key store beside it")
            pem = files[template.key_store] = read_input_text(key_store, "latin-1")
            if "PRIVATE KEY-----" not in pem or "CERTIFICATE-----" not in pem:
                raise OpsError(f"{key_store} must have both a private key and its certificate, in PEM")
        elif template.key_store is not None and not neighbors:
            raise OpsError(f"{host} needs a certificate for its name that the other nodes trust: use --key-store")
        files[PROPERTIES] = template.fill(broker, home, host_name(host), ports, rack)
        remote_files = [RemoteFile(host, f"{home}/{name}", text, is_secret=True) for name, text in files.items()]
        write_remotely(remote_files, self._remote)
        self._write_list([*self._read_list().splitlines(), f"{host} {home}/{PROPERTIES}"])
        return RemoteMember(host, host, f"{home}/{PROPERTIES}", self._remote)

    def remove(self, broker: int) -> str:
        """Let the cluster's commands leave a broker out. Returns where its files stay."""
        member = self.members.pop(broker)
        if isinstance(member, LocalMember):
            member.configuration.rename(member.configuration.with_name(f"{PROPERTIES}.removed"))
            return str(member.configuration.parent)
        assert isinstance(member, RemoteMember)
        words = [member.host, member.configuration]
        self._write_list(
            f"# removed: {line}" if COMMENT.sub("", line).strip().split(maxsplit=1) == words else line
            for line in self._read_list().splitlines()
        )
        return f"{posixpath.dirname(member.configuration)} on {member.host}"

    def _read(self, host: str, path: str) -> str:
        outcome = run_on_host(self._remote, host, f"echo {_BEGINNING} && cat {quoted_path(path)}", is_secret=True)
        if outcome.status or _BEGINNING not in outcome.lines:
            raise OpsError(f"cannot read {path} on {host}: {''.join(outcome.lines[-1:])}")
        text = "\n".join(outcome.lines[outcome.lines.index(_BEGINNING) + 1 :]) + "\n"
        if "\N{REPLACEMENT CHARACTER}" in text:
            raise OpsError(f"{path} on {host} cannot be copied, because it is not text: use PEM files")
        return text

    def _read_list(self) -> str:
        return text_of(read_input(self._target))

    def _write_list(self, lines: Iterable[str]) -> None:
        path = self._target.resolve()
        draft = path.with_name(f"{path.name}.new")
        draft.write_text("".join(f"{line}\n" for line in lines), "utf-8")
        draft.replace(path)
