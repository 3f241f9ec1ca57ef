"""The settings that differ between the pods of one StatefulSet, as variables of the image."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.ops.container.variables import pod_ordinal
from corral.ops.errors import OpsError
from corral.ops.pods.api import KubernetesApi
from corral.ops.pods.credentials import MECHANISM, Credentials
from corral.system.net.address import Address

if TYPE_CHECKING:
    from collections.abc import Mapping

_PORTS: Final = {"INTERNAL": 9092, "CONTROLLER": 9093, "EXTERNAL": 9094}


def own_ordinal(environment: Mapping[str, str]) -> int:
    """The number of this pod. Raises OpsError."""
    if (ordinal := pod_ordinal(environment)) is None:
        raise OpsError("this command is for a pod of a StatefulSet, whose host name ends with its number")
    return ordinal


def own_host(environment: Mapping[str, str]) -> str:
    """The name under which other pods reach this one. Raises OpsError."""
    return f"{environment['CORRAL_STATEFUL_SET']}-{own_ordinal(environment)}.{environment['CORRAL_POD_DOMAIN']}"


def node_variables(
    environment: Mapping[str, str], *, is_broker: bool, credentials: Credentials | None = None
) -> dict[str, str]:
    """The id, roles, listeners, rack and login of a Kafka node. Raises OpsError, OSError."""
    ordinal, host = own_ordinal(environment), own_host(environment)
    voters = environment["KAFKA_CONTROLLER_QUORUM_VOTERS"].split(",")
    voter_id = next((voter.partition("@")[0] for voter in voters if f"@{host}:" in voter), None)
    roles, advertised = [], {}
    if is_broker:
        roles.append("broker")
        advertised["INTERNAL"] = Address(host, _PORTS["INTERNAL"])
    if pattern := environment.get("CORRAL_EXTERNAL_HOST"):
        port = environment.get("CORRAL_EXTERNAL_PORT") or int(environment["CORRAL_FIRST_NODE_PORT"]) + ordinal
        advertised["EXTERNAL"] = Address(pattern.replace("{id}", str(ordinal)), int(port))
    if voter_id is not None:
        roles.append("controller")
        advertised["CONTROLLER"] = Address(host, _PORTS["CONTROLLER"])
    if not roles:
        raise OpsError(f"the cluster has {len(voters)} controllers, and their number is fixed; scale back to it")
    variables = {
        "KAFKA_NODE_ID": voter_id or str(ordinal),
        "KAFKA_PROCESS_ROLES": ",".join(roles),
        # All addresses, because the pod's own name may not be in the DNS yet.
        "KAFKA_LISTENERS": ",".join(f"{name}://:{_PORTS[name]}" for name in advertised),
        "KAFKA_ADVERTISED_LISTENERS": ",".join(f"{name}://{address}" for name, address in advertised.items()),
    }
    if label := environment.get("CORRAL_RACK_LABEL"):
        if not (rack := KubernetesApi(environment).node_labels().get(label)):
            raise OpsError(f"the machine {environment['CORRAL_NODE_NAME']} lacks {label}, which is racks.topologyKey")
        variables["KAFKA_BROKER_RACK"] = rack
    credentials = credentials or Credentials(environment)
    if credentials.has_logins:
        variables["CLUSTER_ID"] = credentials.cluster_id()
        for listener in (*advertised, "CONTROLLER"):
            name = f"KAFKA_LISTENER_NAME_{listener}_{MECHANISM.replace('-', '___')}_SASL_JAAS_CONFIG"
            variables[name] = credentials.scram_login("node")
    return variables


def first_users(credentials: Credentials) -> list[str]:
    """The SCRAM users of a new cluster, as ``--add-scram`` takes them. Raises OpsError."""
    users = credentials.kafka_users() if credentials.has_logins else {}
    return [f'{MECHANISM}=[name="{user}",password="{password}"]' for user, password in users.items()]


def member_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """A pod after the voters is an observer. Only its own file names it, so the voters need no restart."""
    number, servers = own_ordinal(environment) + 1, environment["ZOO_SERVERS"]
    if number <= len(servers.split()):
        return {}
    return {
        "ZOO_SERVERS": f"{servers} server.{number}={own_host(environment)}:2888:3888:observer",
        "ZOO_PEER_TYPE": "observer",
    }
