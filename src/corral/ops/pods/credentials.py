"""The files that servers and tools need, made from the Secrets that the chart mounts."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from corral.ops.container.volumes import path_of
from corral.ops.errors import OpsError
from corral.system.input_files import read_input_text

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

MECHANISM: Final = "SCRAM-SHA-512"
OWN_USERS: Final = ("admin", "node")
_SECRETS: Final = "/etc/corral"
_SCRAM: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
_DIGEST: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"


class Credentials:
    """Each method raises OpsError if a Secret lacks a key, or has a value that cannot be used."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._protocol = environment["CORRAL_SECURITY_PROTOCOL"]
        self.has_logins = self._protocol.startswith("SASL_")
        self.has_tls = self._protocol.endswith("SSL")

    def password(self, user: str) -> str:
        """The password of one of ``OWN_USERS``."""
        return _read(path_of(_SECRETS) / "auth" / f"{user}-password")

    def cluster_id(self) -> str:
        return _read(path_of(_SECRETS) / "auth/cluster-id")

    def users(self) -> dict[str, str]:
        """The passwords of ``auth.usersSecret``, by name."""
        # Kubernetes keeps its own entries in the volume under names that begin with two dots.
        paths = [path for path in sorted(path_of(_SECRETS).glob("users/*")) if not path.name.startswith("..")]
        if any(path.name in OWN_USERS for path in paths):
            raise OpsError("auth.usersSecret must not have the users admin and node, which belong to the chart")
        return {path.name: _read(path) for path in paths}

    def scram_login(self, user: str) -> str:
        """A value for ``sasl.jaas.config``."""
        return self._login(_SCRAM, user)

    def _login(self, module: str, user: str) -> str:
        return f'{module} required username="{user}" password="{self.password(user)}";'

    def write_kafka_client(self) -> Path:
        """Write the super user's file for ``--command-config``."""
        lines = [f"bootstrap.servers={self._environment['CORRAL_BOOTSTRAP']}", f"security.protocol={self._protocol}"]
        if self.has_tls:
            lines += ["ssl.truststore.type=PEM", f"ssl.truststore.location={path_of(_SECRETS)}/tls/ca.crt"]
        if self.has_logins:
            lines += [f"sasl.mechanism={MECHANISM}", f"sasl.jaas.config={self.scram_login('admin')}"]
        return write_scratch("admin.properties", lines)

    def write_zookeeper_client(self) -> Path:
        """Write the super user's file for ``--client-configuration``."""
        lines = []
        if self.has_tls:
            lines.append("zookeeper.client.secure=true")
            for store, file in (("trustStore", "ca.crt"), ("keyStore", "tls.crt")):
                lines.append(f"zookeeper.ssl.{store}.type=PEM")
                lines.append(f"zookeeper.ssl.{store}.location={path_of(_SECRETS)}/tls/{file}")
        if self.has_logins:
            jaas = write_scratch("client-jaas.conf", [f"Client {{ {self._login(_DIGEST, 'admin')} }};"])
            lines.append(f"java.security.auth.login.config={jaas}")
        return write_scratch("zookeeper.properties", lines)

    def write_member_jaas(self) -> None:
        """Write the users of an ensemble's member, and its login at the other members."""
        users = self.users() | {"admin": self.password("admin")}
        accepted = " ".join(f'user_{name}="{password}"' for name, password in users.items())
        sections = [
            f"Server {{ {_DIGEST} required {accepted}; }};",
            f'QuorumServer {{ {_DIGEST} required user_node="{self.password("node")}"; }};',
            f"QuorumLearner {{ {self._login(_DIGEST, 'node')} }};",
        ]
        write_scratch("jaas.conf", sections)


def _read(path: Path) -> str:
    try:
        value = read_input_text(path, "latin-1").rstrip("\r\n")
    except OSError as error:
        raise OpsError(f"the Secret at {path.parent} needs the key {path.name}: {error.strerror}") from None
    # Properties, JAAS files and SASL would each read such characters differently.
    if not value or re.search(r'[^ -~]|["\\]|\$\{', value):
        raise OpsError(f"{path} must be printable ASCII, not empty, without quotation marks, backslashes and ${{")
    return value


def write_scratch(name: str, lines: list[str]) -> Path:
    """Write a file that only this user can read into the pod's own /tmp."""
    path = path_of("tmp") / name
    path.touch(mode=0o600)
    path.write_text("".join(f"{line}\n" for line in lines))
    return path
