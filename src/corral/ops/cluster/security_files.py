"""TLS, SCRAM and ACLs for the files of new Kafka 4 nodes on this machine."""

from __future__ import annotations

import os
import secrets
from typing import TYPE_CHECKING, Final

from corral.node.cluster_identity import new_id
from corral.node.formatting import format_node
from corral.ops.cluster.cluster_files import cluster_configurations
from corral.ops.processes.broker_arguments import BrokerArguments
from corral.system.host import Machine
from corral.system.tls.certificate_authority import CertificateAuthority
from corral.zookeeper.server.config.rewriting import escaped

if TYPE_CHECKING:
    from pathlib import Path

LISTENER: Final = "SASL_SSL"
ADMIN_PROPERTIES: Final = "admin.properties"
_MECHANISM: Final = "SCRAM-SHA-512"
_LOGIN: Final = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="{}" password="{}";'
_NODE: Final = """
# TLS and SCRAM on both listeners. Nodes authenticate to each other as the user "node".
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL
inter.broker.listener.name=SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location={key_store}
ssl.truststore.type=PEM
ssl.truststore.location={trust_store}
sasl.enabled.mechanisms={mechanism}
sasl.mechanism.inter.broker.protocol={mechanism}
sasl.mechanism.controller.protocol={mechanism}
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={login}
listener.name.controller.scram-sha-512.sasl.jaas.config={login}

# All other users may do only what an ACL allows.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:node;User:admin
"""
_CLIENT: Final = """\
bootstrap.servers={servers}
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location={trust_store}
sasl.mechanism={mechanism}
sasl.jaas.config={login}
"""


def secure_nodes(directory: Path, host: str, bootstrap_servers: str) -> None:
    """Secure the nodes in a directory, whose listener is :data:`LISTENER`, and write :data:`ADMIN_PROPERTIES`.

    The key of the CA is not kept, so it cannot sign another certificate. Raises OSError, OpsError and StorageError.
    """
    directory = directory.absolute()
    authority = CertificateAuthority(f"Corral cluster {secrets.token_hex(4)}")
    trust_store = directory / "ca.pem"
    trust_store.write_bytes(authority.certificate_pem)
    passwords = {user: secrets.token_urlsafe(24) for user in ("node", "admin")}
    users = [f"{_MECHANISM}=[name={user},password={password}]" for user, password in passwords.items()]
    common = {"trust_store": escaped(str(trust_store)), "mechanism": _MECHANISM}
    cluster_id = new_id(Machine())
    for number, path in enumerate(cluster_configurations(directory).values(), 1):
        # It has the node's key and password, the records, and the hashes of all passwords.
        path.parent.chmod(0o700)
        certificate = authority.issue(f"CN=node-{number}", dict.fromkeys((host, "localhost")))
        key_store = path.with_name("node.pem")
        _append_privately(key_store, (certificate.key_pem + certificate.certificate_pem).decode())
        login = _LOGIN.format("node", passwords["node"])
        _append_privately(path, _NODE.format(key_store=escaped(str(key_store)), login=login, **common))
        format_node(BrokerArguments(path).read().config, cluster_id, scram_users=users)
    login = _LOGIN.format("admin", passwords["admin"])
    _append_privately(directory / ADMIN_PROPERTIES, _CLIENT.format(servers=bootstrap_servers, login=login, **common))


def _append_privately(path: Path, text: str) -> None:
    with os.fdopen(os.open(path, os.O_CREAT | os.O_APPEND | os.O_WRONLY, 0o600), "w", encoding="ascii") as file:
        os.fchmod(file.fileno(), 0o600)
        file.write(text)
