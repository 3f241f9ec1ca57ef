"""What each kind of pod prepares before its server starts, or before it is held idle."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from corral.ops.container.defaults import Defaults
from corral.ops.pods.secrets import mount_of, write_scratch
from corral.ops.pods.settings import member_variables, node_variables, own_host

if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping

    from corral.ops.pods.credentials import Credentials, Part

_TOKEN: Final = "metrics"


def prepare_node(environment: MutableMapping[str, str], credentials: Credentials, *, is_broker: bool) -> Defaults:
    """Add the variables of a Kafka node. Raises OpsError, OSError."""
    _use_certificates(environment, credentials)
    environment.update(node_variables(environment, is_broker=is_broker, credentials=credentials))
    if mount_of(_TOKEN).is_dir():
        environment.setdefault("KAFKA_ADMIN_SERVER_METRICS_TOKEN_FILE", str(mount_of(_TOKEN) / "token"))
    client = str(credentials.write_kafka_client())
    voters = ",".join(voter.partition("@")[2] for voter in environment["KAFKA_CONTROLLER_QUORUM_VOTERS"].split(","))
    return Defaults(clients=[{"--command-config": client}, {"--zookeeper": voters, "--client-configuration": client}])


def prepare_member(environment: MutableMapping[str, str], credentials: Credentials) -> Defaults:
    """Add the variables of an ensemble's member. Raises OpsError, OSError."""
    _use_certificates(environment, credentials)
    environment.update(member_variables(environment))
    if credentials.has_logins:
        credentials.write_member_jaas()
    if mount_of(_TOKEN).is_dir():
        environment["ZOO_CFG_EXTRA"] = f"admin.metricsTokenFile={mount_of(_TOKEN)}/token {environment['ZOO_CFG_EXTRA']}"
    address = f"{own_host(environment)}:{2281 if credentials.has_tls else 2181}"
    clients = [{"--zookeeper": address, "--client-configuration": str(credentials.write_zookeeper_client())}]
    if "CORRAL_BOOTSTRAP" in environment:
        clients.append({"--command-config": str(credentials.write_kafka_client())})
    return Defaults(clients=clients)


def prepare_web_server(environment: MutableMapping[str, str], credentials: Credentials, part: Part) -> Defaults:
    """Write the files of the console or the registry. Raises OpsError, OSError."""
    # Imported here because the other pods start sooner without it.
    from corral.system.http.users import Role, make_user

    _use_certificates(environment, credentials)
    zookeeper, clients = credentials.write_zookeeper_client("console"), []
    if "CORRAL_BOOTSTRAP" in environment:
        clients.append({"--command-config": str(credentials.write_kafka_client(part))})
    if members := environment.get("CORRAL_ENSEMBLE"):
        clients.append({"--zookeeper": members, "--client-configuration": str(zookeeper)})
    if url := registry_url(environment, credentials, "CORRAL_REGISTRY_SERVICE"):
        clients.append({"--schema-registry": url})
    if credentials.has_logins:
        passwords = dict([credentials.admin]) | (credentials.accepted("console") if part == "registry" else {})
        write_scratch("users", [make_user(name, Role.ADMIN, password).line for name, password in passwords.items()])
    return Defaults(clients=clients)


def registry_url(environment: Mapping[str, str], credentials: Credentials, variable: str) -> str | None:
    """The URL of the registry whose address is in a variable, with the console's login."""
    if not (address := environment.get(variable)):
        return None
    login = ""
    if credentials.has_logins:
        # The operator's own file of users has admin.
        user, password = credentials.web_login(None if "CORRAL_REGISTRY_HAS_USERS" in environment else "console")
        login = f"{user}:{quote(password, safe='')}@"
    return f"{'https' if credentials.has_tls else 'http'}://{login}{address}"


def _use_certificates(environment: MutableMapping[str, str], credentials: Credentials) -> None:
    environment.update({name: credentials.with_certificates(value) for name, value in environment.items()})
