"""The variables from which the scripts of Bitnami's Kafka image make users and TLS settings.

That image has default passwords. They are public, so here a missing password is refused.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

from corral.kafka.server.config.addresses import parse_protocols
from corral.kafka.server.config.authentication import JAAS_FILE
from corral.kafka.server.config.listener_keys import prefix_of
from corral.ops.container.variables import is_yes
from corral.ops.container.volumes import path_of
from corral.ops.errors import OpsError
from corral.system.input_files import read_input_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.ops.container.broker_settings import BrokerSettings

_OWN: Final = re.compile(
    r"(KAFKA_((CLIENT|INTER_BROKER|CONTROLLER|ZOOKEEPER)_(USERS?|PASSWORDS?)|CLIENT_(LISTENER_NAME|SASL_MECHANISM)"
    r"|ZOOKEEPER_PROTOCOL|(ZOOKEEPER_)?TLS_(TYPE|(\w+_)?CLIENT_AUTH|VERIFY_HOSTNAME|\w+STORE_(FILE|PASSWORD))"
    r"|CERTIFICATE_PASSWORD|KRAFT_(CLUSTER_ID|VERSION)|MOUNTED_CONF_DIR|ENABLE_KRAFT|SKIP_KRAFT_STORAGE_INIT))(_FILE)?"
)
_ALIASES: Final = {
    "KAFKA_LOGS_DIRS": "KAFKA_CFG_LOG_DIRS",
    "KAFKA_SEGMENT_BYTES": "KAFKA_CFG_LOG_SEGMENT_BYTES",
    "KAFKA_MAX_MESSAGE_BYTES": "KAFKA_CFG_MESSAGE_MAX_BYTES",
    "KAFKA_ZOOKEEPER_CONNECT_TIMEOUT_MS": "KAFKA_CFG_ZOOKEEPER_CONNECTION_TIMEOUT_MS",
    "KAFKA_BROKER_USER": "KAFKA_CLIENT_USERS",
    "KAFKA_BROKER_PASSWORD": "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_LISTENER": "KAFKA_CLIENT_LISTENER_NAME",
}
"""Old names. They win over the new ones."""
_FROM_FILES: Final = (
    *("KAFKA_CLUSTER_ID", "KAFKA_INITIAL_CONTROLLERS", "KAFKA_OPTS"),
    *("KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "KAFKA_CFG_SASL_ENABLED_MECHANISMS"),
)
"""Variables beside those of ``_OWN`` that can come as ``NAME_FILE``."""
_INIT_SCRIPTS: Final = "/docker-entrypoint-initdb.d"
_MECHANISMS: Final = "sasl.enabled.mechanisms"
_MODULES: Final = "org.apache.kafka.common.security"
_ROLES: Final = {
    "CONTROLLER": ("sasl.mechanism.controller.protocol", "controller_user"),
    "INTER_BROKER": ("sasl.mechanism.inter.broker.protocol", "user"),
}
"""The key of the mechanism, and the default user, by the word in the names of the variables."""


def configuration_directories(environment: Mapping[str, str]) -> list[Path]:
    """Where users mount ``server.properties``, ``kafka_jaas.conf`` and ``certs``."""
    mounted = environment.get("KAFKA_MOUNTED_CONF_DIR") or "/bitnami/kafka/config"
    return [path_of(mounted), path_of("/opt/bitnami/kafka/config")]


def normalize_variables(environment: dict[str, str]) -> None:
    """Replace old names and files by the plain variables, and name a mounted JAAS file. Raises OpsError."""
    if script := next(path_of(_INIT_SCRIPTS).glob("*.sh"), None):
        raise OpsError(f"{script} is not followed, because this image runs no scripts; use a second container")
    if any(name.startswith("KAFKA_CFG_") for name in environment):
        for old in _ALIASES.keys() & environment.keys():
            environment[_ALIASES[old]] = environment.pop(old)
    for name in _FROM_FILES:
        if path := environment.pop(f"{name}_FILE", ""):
            environment[name] = _read(Path(path), f"{name}_FILE").rstrip("\n")
    if (jaas_file := _jaas_file(environment)) and JAAS_FILE not in environment.get("KAFKA_OPTS", ""):
        environment["KAFKA_OPTS"] = f"-D{JAAS_FILE}={jaas_file} {environment.get('KAFKA_OPTS', '')}"


def _jaas_file(environment: Mapping[str, str]) -> Path | None:
    paths = (directory / "kafka_jaas.conf" for directory in configuration_directories(environment))
    return next(filter(Path.exists, paths), None)


def follow_bitnami(settings: BrokerSettings) -> list[str]:
    """Add the settings. Returns the SCRAM users of a new cluster, as ``--add-scram`` takes them. Raises OpsError."""
    given = _take_variables(settings)
    if given.get("KAFKA_ZOOKEEPER_PROTOCOL", "PLAINTEXT") != "PLAINTEXT":
        raise OpsError(
            "KAFKA_ZOOKEEPER_PROTOCOL is not followed; use KAFKA_CFG_ZOOKEEPER_SSL_… for TLS, and a JAAS file in"
            " KAFKA_OPTS for SASL"
        )
    is_kraft = is_yes(given.get("KAFKA_ENABLE_KRAFT", ""))
    if is_kraft and not (settings.get("process.roles") or settings.get("zookeeper.connect")):
        raise OpsError("KAFKA_ENABLE_KRAFT needs KAFKA_CFG_PROCESS_ROLES and the other variables of a node")
    if "KAFKA_KRAFT_CLUSTER_ID" in given:
        settings.set_default("cluster.id", given["KAFKA_KRAFT_CLUSTER_ID"])
        if settings.get("cluster.id") != given["KAFKA_KRAFT_CLUSTER_ID"]:
            raise OpsError("KAFKA_KRAFT_CLUSTER_ID and CLUSTER_ID differ; remove one")
    protocols = parse_protocols(settings.get("listener.security.protocol.map"))
    names = [item.partition(":")[0].upper() for item in settings.items("listeners")]
    names += map(str.upper, settings.items("controller.listener.names"))
    listeners = {name: protocols.get(name, name) for name in names}
    if any(protocol.endswith("SSL") for protocol in listeners.values()):
        _follow_tls(settings, given)
    logins = [name for name in given if re.fullmatch(r"KAFKA_(CLIENT|INTER_BROKER|CONTROLLER)_(USER|PASSWORD)S?", name)]
    secured = [name for name, protocol in listeners.items() if protocol.startswith("SASL_")]
    if secured and (logins or _jaas_file(settings.environment)):
        settings.set_default(_MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
    if not logins:
        return []
    if not secured:
        raise OpsError(f"{logins[0]} would keep nobody out, because no listener has SASL; see KAFKA_CFG_LISTENERS")
    return _follow_sasl(settings, given, secured)


def _take_variables(settings: BrokerSettings) -> dict[str, str]:
    """The values that are not empty. ``NAME_FILE`` names a file with the value of ``NAME``."""
    given = {}
    for matched in filter(None, map(_OWN.fullmatch, sorted(settings.environment))):
        value = settings.take(matched[0])
        if value and matched[0] != matched[1]:
            value = _read(Path(value), matched[0]).rstrip("\n")
        if value:
            given[matched[1]] = value
    return given


def _read(path: Path, variable: str) -> str:
    try:
        return read_input_text(path)
    except OSError as error:
        # The path is not shown, because the user may have given the secret in its place.
        raise OpsError(f"a file for {variable} cannot be read: {error.strerror}") from None


def _follow_tls(settings: BrokerSettings, given: dict[str, str]) -> None:
    kind = given.get("KAFKA_TLS_TYPE", "JKS").upper()
    if kind not in ("JKS", "PEM"):
        raise OpsError("KAFKA_TLS_TYPE is refused; accepted is JKS or PEM")
    directories = [directory / "certs" for directory in configuration_directories(settings.environment)]
    stores = (directory / f"kafka.keystore.{kind.lower()}" for directory in directories)
    keystore = next((path for path in stores if path.exists()), None)
    if keystore is None:
        for name in given:
            if name.startswith(("KAFKA_TLS_", "KAFKA_CERTIFICATE_")):
                raise OpsError(f"{name} needs kafka.keystore.{kind.lower()} in {directories[0]} or {directories[1]}")
        return
    truststore = given.get("KAFKA_TLS_TRUSTSTORE_FILE", keystore.with_stem("kafka.truststore"))
    settings.set_default("ssl.client.auth", given.get("KAFKA_TLS_CLIENT_AUTH", "required"))
    for name, value in given.items():
        if listener := re.fullmatch(r"KAFKA_TLS_(\w+)_CLIENT_AUTH", name):
            settings.set_default(prefix_of(listener[1]) + "ssl.client.auth", value)
    settings.set_default("ssl.keystore.type", kind)
    settings.set_default("ssl.truststore.type", kind)
    settings.set_default("ssl.truststore.location", str(truststore))
    if kind == "PEM":
        settings.set_secret("ssl.keystore.key", _read(keystore.with_suffix(".key"), "KAFKA_TLS_TYPE"))
        settings.set_secret("ssl.keystore.certificate.chain", _read(keystore, "KAFKA_TLS_TYPE"))
    else:
        settings.set_default("ssl.keystore.location", str(keystore))
    if password := given.get("KAFKA_CERTIFICATE_PASSWORD"):
        for part in ("key",) if kind == "PEM" else ("key", "keystore", "truststore"):
            settings.set_secret(f"ssl.{part}.password", password)


def _follow_sasl(settings: BrokerSettings, given: dict[str, str], listeners: list[str]) -> list[str]:
    for name, value in given.items():
        if re.search(r"_(USER|PASSWORD)S?$", name) and re.search(r'["\\\n]', value):
            raise OpsError(f"{name} is refused, because it has a quotation mark, a backslash or a line break")
    users, passwords = (
        re.findall(r"[^,;\s]+", given.get(f"KAFKA_CLIENT_{part}", "")) for part in ("USERS", "PASSWORDS")
    )
    users = users or ["user"] * bool(passwords)
    if len(users) != len(passwords):
        raise OpsError("KAFKA_CLIENT_PASSWORDS needs one password for each name in KAFKA_CLIENT_USERS")
    clients = dict(zip(users, passwords, strict=True))
    mechanisms = [name.upper() for name in settings.items(_MECHANISMS)]
    roles = {name.upper(): "CONTROLLER" for name in settings.items("controller.listener.names")}
    inter_broker = settings.get("inter.broker.listener.name") or settings.get("security.inter.broker.protocol")
    roles[inter_broker.upper()] = "INTER_BROKER"
    # A mounted JAAS file has the logins.
    for listener in [] if _jaas_file(settings.environment) else listeners:
        role = roles.get(listener)
        login = _login(given, role, listener) if role else {}
        own_mechanism = settings.get(_ROLES[role][0]).upper() if role else ""
        if role == "CONTROLLER":
            # Clients must not reach the metadata.
            settings.set_default(prefix_of(listener) + _MECHANISMS, own_mechanism)
        for mechanism in [own_mechanism] if role == "CONTROLLER" else mechanisms:
            accepted = login if role == "CONTROLLER" else clients | login
            if jaas := _jaas(mechanism, login, accepted):
                settings.set_secret(prefix_of(listener, mechanism) + "sasl.jaas.config", jaas)
    stored = dict(clients)
    if settings.get(_ROLES["INTER_BROKER"][0]).upper().startswith("SCRAM") and "KAFKA_INTER_BROKER_PASSWORD" in given:
        stored |= _login(given, "INTER_BROKER", inter_broker)
    scram = [name for name in mechanisms if name.startswith("SCRAM")]
    if scram and stored and (settings.get("zookeeper.connect") or not settings.get("process.roles")):
        raise OpsError(
            "the SCRAM users of KAFKA_CLIENT_USERS and KAFKA_INTER_BROKER_USER are created only with"
            " KAFKA_CFG_PROCESS_ROLES; set KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN, or create them with"
            " `corral user create NAME -b HOST:PORT`"
        )
    return [f'{name}=[name="{user}",password="{password}"]' for name in scram for user, password in stored.items()]


def _login(given: dict[str, str], role: str, listener: str) -> dict[str, str]:
    """The node's own user and password."""
    if f"KAFKA_{role}_PASSWORD" not in given:
        raise OpsError(f"the listener {listener} needs KAFKA_{role}_PASSWORD; this image has no default passwords")
    return {given.get(f"KAFKA_{role}_USER", _ROLES[role][1]): given[f"KAFKA_{role}_PASSWORD"]}


def _jaas(mechanism: str, login: dict[str, str], accepted: dict[str, str]) -> str | None:
    """None for a mechanism without passwords."""
    options = "".join(f' username="{user}" password="{password}"' for user, password in login.items())
    if mechanism == "PLAIN":
        options += "".join(f' user_{user}="{password}"' for user, password in accepted.items())
        return f"{_MODULES}.plain.PlainLoginModule required{options};"
    return f"{_MODULES}.scram.ScramLoginModule required{options};" if mechanism.startswith("SCRAM") else None
