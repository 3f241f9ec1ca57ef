"""Environment variables that are common to both roles."""

from __future__ import annotations

import re
import socket
from typing import TYPE_CHECKING, Final

from corral.ops.errors import OpsError

if TYPE_CHECKING:
    from collections.abc import Mapping

ADMIN_PORT: Final = "8080"
"""The image's health check requests ``/readyz`` there."""
_SERVICE_LINK: Final = re.compile(r"\w+_(SERVICE_(HOST|PORT\w*)|PORT_\d+_\w+)")
_OF_SERVERS: Final = ("ZOO_SERVERS", "ZOO_MY_ID", "ZOO_SERVER_ID", "ZOOKEEPER_SERVERS", "ZOOKEEPER_CLIENT_PORT")
_OF_REGISTRIES: Final = re.compile("SCHEMA_REGISTRY_KAFKA(STORE_|_BROKERS)")
_NOT_SETTINGS: Final = re.compile(r"KAFKA_(VERSION|OPTS|\w*_OPTS|LOG4J_\w+|TOOLS_LOG4J_\w+|HOME|JMX_\w+|DATA_DIRS)")


def is_service_link(name: str, value: str) -> bool:
    """Whether Kubernetes has set a variable for a service, such as one that is called kafka."""
    return _SERVICE_LINK.fullmatch(name) is not None or (name.endswith("_PORT") and value.startswith("tcp://"))


def is_yes(value: str) -> bool:
    """Whether a switch is on, in any spelling of Bitnami's images."""
    return value.lower() in ("yes", "true", "1")


def pod_ordinal(environment: Mapping[str, str]) -> int | None:
    """The number of a pod of a StatefulSet; None for other containers."""
    ordinal = re.search(r"-(\d{1,3})$", environment.get("HOSTNAME") or socket.gethostname())
    return int(ordinal[1]) if ordinal else None


def key_of(name: str) -> str:
    """The key that a variable's name spells: one underscore is a dot, two are an underscore, three are a hyphen."""
    return re.sub("_+", lambda run: {1: ".", 2: "_", 3: "-"}.get(len(run[0]), run[0]), name.lower())


def kafka_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """The names of a broker's variables by their keys."""
    variables: dict[str, str] = {}
    for name, value in sorted(environment.items()):
        if name.startswith("KAFKA_") and not _NOT_SETTINGS.fullmatch(name) and not is_service_link(name, value):
            key = key_of(name.removeprefix("KAFKA_").removeprefix("CFG_"))
            if name.startswith("KAFKA_CFG_"):
                # Bitnami's image has this prefix, and keeps the names of these listeners whole.
                key = re.sub(r"^(listener\.name\.sasl)\.(ssl|plaintext)\.", r"\1_\2.", key)
            if environment[variables.setdefault(key, name)] != value:
                raise OpsError(f"{variables[key]} and {name} give {key} different values; remove one")
    return variables


def role_of(environment: Mapping[str, str]) -> str:
    """``broker``, ``server`` or ``registry``, for a container without a command. Raises OpsError if in doubt."""
    variables = kafka_variables(environment)
    for name in _OF_SERVERS:
        value = environment.get(name, "")
        if variables and value and "zookeeper.connect" not in variables and not is_service_link(name, value):
            raise OpsError(
                f"{name} is for a server, and {min(variables.values())} for a broker; name `server` or `broker`"
            )
    if variables or environment.get("CLUSTER_ID"):
        return "broker"
    # Containers often share one file of variables.
    names = [name for name, value in environment.items() if not is_service_link(name, value)]
    is_server = any(name.startswith(("ZOO_", "ZOOKEEPER_", "ALLOW_ANONYMOUS_LOGIN")) for name in names)
    return "registry" if not is_server and any(map(_OF_REGISTRIES.match, names)) else "server"
