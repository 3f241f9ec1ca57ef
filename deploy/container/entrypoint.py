#!/usr/bin/env python3
"""Starts what a container is for, with the environment variables of the official images for ZooKeeper and Kafka.

    ZOO_SERVERS, ZOO_MY_ID, …           a coordination server; also without any variable
    KAFKA_LISTENERS, KAFKA_BROKER_ID, … a broker

Arguments choose otherwise: ``server``, ``broker``, any other command of ``corral`` with its own arguments, or a shell.
A variable about the role, the members, security or data is followed, or the start is refused with its name.
"""

from __future__ import annotations

import os
import re
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

if TYPE_CHECKING:
    from collections.abc import Mapping

ADMIN_PORT: Final = "8080"
PROMETHEUS: Final = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
SERVER_WORDS: Final = ("server", "zkServer.sh")
BROKER_WORDS: Final = ("broker", "/etc/kafka/docker/run")
"""Commands of this image, and those of the official ones."""
SHELLS: Final = ("sh", "bash", "/bin/sh", "/bin/bash")

ZOO_DEFAULTS: Final = {
    "ZOO_TICK_TIME": "2000",
    "ZOO_INIT_LIMIT": "5",
    "ZOO_SYNC_LIMIT": "2",
    "ZOO_AUTOPURGE_PURGEINTERVAL": "24",
    "ZOO_AUTOPURGE_SNAPRETAINCOUNT": "3",
    "ZOO_MAX_CLIENT_CNXNS": "60",
    "ZOO_STANDALONE_ENABLED": "true",
}
ZOO_KEYS: Final = {
    "ZOO_TICK_TIME": "tickTime",
    "ZOO_INIT_LIMIT": "initLimit",
    "ZOO_SYNC_LIMIT": "syncLimit",
    "ZOO_AUTOPURGE_PURGEINTERVAL": "autopurge.purgeInterval",
    "ZOO_AUTOPURGE_SNAPRETAINCOUNT": "autopurge.snapRetainCount",
    "ZOO_MAX_CLIENT_CNXNS": "maxClientCnxns",
    "ZOO_STANDALONE_ENABLED": "standaloneEnabled",
    "ZOO_ADMINSERVER_ENABLED": "admin.enableServer",
    "ZOO_4LW_COMMANDS_WHITELIST": "4lw.commands.whitelist",
}
ZOO_OTHERS: Final = re.compile(
    r"ZOO_(MY_ID|SERVERS|CFG_EXTRA|(DATA|DATA_LOG|CONF|LOG)_DIR|LOG4J_PROP|LOG_LEVEL|HEAP_SIZE)"
)
"""The other variables that are followed, or that are about the JVM."""
ZOO_SYNONYMS: Final = {
    "ZOOKEEPER_SERVER_ID": "ZOO_MY_ID",
    "ZOOKEEPER_TICK_TIME": "ZOO_TICK_TIME",
    "ZOOKEEPER_INIT_LIMIT": "ZOO_INIT_LIMIT",
    "ZOOKEEPER_SYNC_LIMIT": "ZOO_SYNC_LIMIT",
    "ZOOKEEPER_MAX_CLIENT_CNXNS": "ZOO_MAX_CLIENT_CNXNS",
    "ZOO_SERVER_ID": "ZOO_MY_ID",
    "ZOO_PORT_NUMBER": "ZOOKEEPER_CLIENT_PORT",
}
"""The names in the images of Confluent and Bitnami."""
CONFLUENT_CLASSES: Final = ("authProvider.sasl", "authProvider.x509", "serverCnxnFactory", "ssl.authProvider")
"""Keys with a variable in Confluent's image that name a Java class. The server checks the name."""
ZOO_GUARDED: Final = re.compile(
    r"AUTH|SASL|SSL|TLS|SECURE|USER|PASSWORD|DIGEST|ACL|SERVER|PEER|GROUP|WEIGHT|DATA|_PORT_NUMBER"
)
"""Parts of the names of variables about security, members or data."""
SERVICE_LINK: Final = re.compile(r"\w+_(SERVICE_(HOST|PORT\w*)|PORT_\d+_\w+)")
"""Kubernetes sets these in every pod, for each service."""

KAFKA_DATA: Final = "/var/lib/kafka/data"
KAFKA_DEFAULTS: Final = {
    "admin.server.port": ADMIN_PORT,
    "admin.server.address": "0.0.0.0",
}
NOT_SETTINGS: Final = re.compile(r"KAFKA_(VERSION|OPTS|\w*_OPTS|LOG4J_\w+|TOOLS_LOG4J_\w+|HOME|JMX_\w+)")
BITNAMI_SECURITY: Final = re.compile(
    r"KAFKA_((CLIENT|INTER_BROKER|CONTROLLER|ZOOKEEPER)_(USERS?|PASSWORDS?)|CLIENT_LISTENER_NAME|ZOOKEEPER_PROTOCOL"
    r"|(ZOOKEEPER_)?TLS_\w+|CERTIFICATE_PASSWORD)"
)
"""Variables from which the scripts of Bitnami's image make users and TLS settings."""
KAFKA_SECRETS: Final = Path("/etc/kafka/secrets")
STORE_FILES: Final = re.compile(r"KAFKA_SSL_((KEY|TRUST)STORE_(FILENAME|CREDENTIALS)|KEY_CREDENTIALS)")
"""Variables of the images of Apache and Confluent that name files in :data:`KAFKA_SECRETS`."""
OTHER_PLACES: Final = {
    "broker": {
        "/mnt/shared/config/server.properties": "run `broker /mnt/shared/config/server.properties`",
        "/bitnami/kafka": "mount the volume's folder data at /var/lib/kafka/data",
    },
    "server": {
        "/var/lib/zookeeper/data": "mount that volume at /data, and the one for the log at /datalog",
        "/bitnami/zookeeper": "mount the volume's folder data at /data",
    },
}
"""Where other images take settings or data from, and what to do instead."""


def main() -> None:
    """Replace this process by the server, so that it gets the signals of the container."""
    arguments = sys.argv[1:] or [role_of(os.environ)]
    if arguments[0] in BROKER_WORDS:
        os.environ.update(store_variables(os.environ))
        if len(arguments) > 1:
            run("broker", *with_variables(arguments[1:], os.environ))
        refuse_other_places("broker", os.environ)
        run("broker", *broker_arguments(os.environ))
    if arguments[0] in SERVER_WORDS and arguments[1:] in ([], ["start-foreground"]):
        refuse_other_places("server", os.environ)
        # Confluent's image gives KAFKA_OPTS to ZooKeeper too, and it may name the JAAS file.
        os.environ["SERVER_JVMFLAGS"] = " ".join(os.environ.get(name, "") for name in ("KAFKA_OPTS", "SERVER_JVMFLAGS"))
        run("server", str(write_configuration(os.environ)))
    if arguments[0] in SHELLS:
        os.execvp(arguments[0], arguments)
    run(*arguments)


def role_of(environment: Mapping[str, str]) -> str:
    """The command for a container that has none. Ends if the variables are for both roles."""
    variables = kafka_variables(environment)
    for name in ("ZOO_SERVERS", "ZOOKEEPER_SERVERS"):
        if variables and environment.get(name) and "zookeeper.connect" not in variables:
            give_up(f"{name} is for a server, and {min(variables.values())} for a broker; name `server` or `broker`")
    return "broker" if variables else "server"


def refuse_other_places(role: str, environment: Mapping[str, str]) -> None:
    """End if something is mounted where another image would use it, and no variable leads there."""
    named = ",".join(environment.get(name, "") for name in ("KAFKA_LOG_DIRS", "KAFKA_CFG_LOG_DIRS", "ZOO_DATA_DIR"))
    for place, remedy in OTHER_PLACES[role].items():
        if Path(place).exists() and place not in named:
            give_up(f"this image does not use {place}; {remedy}")


def run(*arguments: str) -> NoReturn:
    """Become ``corral`` with these arguments."""
    command = [sys.executable, "-m", "corral", *arguments]
    sys.stdout.flush()
    os.execv(command[0], command)


def give_up(reason: str) -> NoReturn:
    """End with a message for the log of the container."""
    sys.exit(f"entrypoint: {reason}")


# Coordination


def write_configuration(environment: Mapping[str, str]) -> Path:
    """The zoo.cfg of the user if there is one, else a new one. Also writes the number of the server."""
    environment = in_official_names(environment)
    data = Path(environment.get("ZOO_DATA_DIR") or "/data")
    logs = Path(environment.get("ZOO_DATA_LOG_DIR") or "/datalog")
    directory = Path(environment.get("ZOO_CONF_DIR") or "/conf")
    if not os.access(data, os.W_OK):
        give_up(f"user {os.getuid()} cannot write to {data}; mount a volume there that belongs to this user")
    write_number(data, environment)
    given = directory / "zoo.cfg"
    if given.exists():
        for name in filter(confluent_key, environment):
            if ZOO_GUARDED.search(name):
                give_up(f"{name} is not followed, because {given} exists; write the setting there")
        for name in sorted(environment.keys() & {"ZOO_SERVERS", "ZOO_CFG_EXTRA"}):
            print(f"entrypoint: {name} has no effect, because {given} exists", file=sys.stderr)
        return given
    # The data directory can always be written to, the root of a container often not.
    path = data / "zoo.cfg"
    # ZOO_CFG_EXTRA may have passwords, and an earlier start may have left a file that others can read.
    path.unlink(missing_ok=True)
    path.touch(mode=0o600)
    path.write_text("\n".join(configuration_lines(data, logs, environment)) + "\n")
    return path


def in_official_names(environment: Mapping[str, str]) -> dict[str, str]:
    """The variables as the image ``zookeeper`` names them. Ends for others about security, members or data."""
    given = {
        ZOO_SYNONYMS.get(name, name): value
        for name, value in environment.items()
        if value and not is_service_link(name, value)
    }
    port = given.pop("ZOOKEEPER_CLIENT_PORT", "")
    members = [member.strip() for member in given.pop("ZOOKEEPER_SERVERS", "").split(";") if member.strip()]
    if members:
        clients = "" if "ZOOKEEPER_SECURE_CLIENT_PORT" in given and not port else f";{port or 2181}"
        lines = (f"server.{number}={member}{clients}" for number, member in enumerate(members, 1))
        given["ZOO_SERVERS"] = " ".join(lines)
    elif port:
        given["ZOO_CFG_EXTRA"] = f"clientPort={port} {given.get('ZOO_CFG_EXTRA', '')}"
    if not all(line.startswith("server.") for line in given.get("ZOO_SERVERS", "").split()[:1]):
        give_up("ZOO_SERVERS takes the lines of zoo.cfg, as in server.1=zk1:2888:3888;2181, with spaces between them")
    for name, value in given.items():
        if not name.startswith(("ZOO_", "ZOOKEEPER_")) or name in ZOO_KEYS or ZOO_OTHERS.fullmatch(name):
            continue
        if confluent_key(name) or value.lower() in ("no", "false"):
            continue
        if ZOO_GUARDED.search(name):
            give_up(f"{name} is not followed; write that setting of zoo.cfg into ZOO_CFG_EXTRA or /conf/zoo.cfg")
        print(f"entrypoint: {name} has no effect", file=sys.stderr)
    return given


def confluent_key(name: str) -> str | None:
    """The key of zoo.cfg that a variable of Confluent's image spells, such as ZOOKEEPER_SSL_CLIENT_AUTH."""
    if not name.startswith("ZOOKEEPER_"):
        return None
    # Imported here because a container without such variables starts sooner without them.
    from corral.system.settings.misspellings import closest_key
    from corral.zookeeper.server.config.assembly import PLACES

    keys = (PLACES.keys() - {"dataDir", "dataLogDir"}).union(CONFLUENT_CLASSES)
    return closest_key(name.removeprefix("ZOOKEEPER_"), keys, 1.0)


def is_service_link(name: str, value: str) -> bool:
    """Whether Kubernetes has set a variable for a service, such as one that is called kafka."""
    return SERVICE_LINK.fullmatch(name) is not None or (name.endswith("_PORT") and value.startswith("tcp://"))


def configuration_lines(data: Path, logs: Path, environment: Mapping[str, str]) -> list[str]:
    """The content of a zoo.cfg for these variables. What is in ZOO_CFG_EXTRA wins."""
    given = {**ZOO_DEFAULTS, **{name: value for name, value in environment.items() if value}}
    settings = {"dataDir": str(data)}
    if logs.is_dir() and os.access(logs, os.W_OK):
        settings["dataLogDir"] = str(logs)
    settings |= {key: given[name] for name, key in ZOO_KEYS.items() if name in given}
    extra = [f"{key}={value}" for name, value in given.items() if (key := confluent_key(name))]
    extra += given.get("ZOO_CFG_EXTRA", "").split()
    # Probes need no commands. The admin port serves them too, if the user wants it or has moved the metrics.
    has_own_ports = any(entry.startswith(("admin.", "metricsProvider.")) for entry in extra)
    has_admin_port = given.get("ZOO_ADMINSERVER_ENABLED", str(has_own_ports)).lower() == "true"
    if has_admin_port and "admin.enableserver=false" not in map(str.lower, extra):
        settings |= {"admin.enableServer": "true", "admin.serverPort": ADMIN_PORT}
    else:
        settings |= {"metricsProvider.className": PROMETHEUS, "metricsProvider.httpPort": ADMIN_PORT}
    servers = given.get("ZOO_SERVERS", "").split()
    # Confluent's image has no port without TLS unless it is asked for one.
    alone = [] if "ZOOKEEPER_SECURE_CLIENT_PORT" in given else ["clientPort=2181"]
    for entry in [*(servers or alone), *extra]:
        key, _, value = entry.partition("=")
        settings[key] = value
    return [f"{key}={value}" for key, value in settings.items()]


def write_number(data: Path, environment: Mapping[str, str]) -> None:
    """Write myid, unless it is there. Pods of a StatefulSet are numbered from 0, and servers from 1."""
    path = data / "myid"
    if path.exists():
        return
    ordinal = re.search(r"-(\d+)$", environment.get("HOSTNAME") or socket.gethostname())
    number = environment.get("ZOO_MY_ID") or (str(int(ordinal[1]) + 1) if ordinal else "1")
    path.write_text(f"{number}\n")


# Brokers


def broker_arguments(environment: Mapping[str, str]) -> list[str]:
    """The arguments of ``corral broker``. They name the variables, because every user can see a command line."""
    variables = followed_variables(environment)
    settings = {key: environment[name] for key, name in variables.items()}
    derived = {**KAFKA_DEFAULTS, **listeners_for(settings)}
    directories = [Path(name.strip()) for name in settings.get("log.dirs", KAFKA_DATA).split(",")]
    data = directories[0]
    if settings.get("zookeeper.connect"):
        if (data / "kafka" / "meta.properties").exists() and (data / "version-2").exists():
            give_up(f"{data} has the data of a broker with its own coordination service; unset KAFKA_ZOOKEEPER_CONNECT")
        place = []
        derived["log.dirs"] = KAFKA_DATA
        if "node.id" not in settings:
            derived["broker.id"] = broker_id(data, environment)
    else:
        # The coordination service runs in the same process, and shares the volume.
        check_alone(settings, directories)
        place = ["--data-dir", str(data)]
        variables = {key: name for key, name in variables.items() if key not in ("log.dirs", "zookeeper.connect")}
    if not os.access(data if data.exists() else data.parent, os.W_OK):
        give_up(f"user {os.getuid()} cannot write to {data}; mount a volume there that belongs to this user")
    options = [("--override", f"{key}={value}") for key, value in derived.items() if key not in variables]
    options += [("--override-env", f"{key}={name}") for key, name in variables.items()]
    return [*place, *(word for option in sorted(options) for word in option)]


def with_variables(arguments: list[str], environment: Mapping[str, str]) -> list[str]:
    """The user's own arguments of ``corral broker``, with the variables. These win over a file."""
    variables = followed_variables(environment)
    files = [Path(word) for word in arguments if Path(word).is_file()]
    named = " ".join([*arguments, *variables, *(file.read_text("latin-1") for file in files)])
    # The health check of the image needs the admin port.
    defaults = {} if "admin.server." in named else KAFKA_DEFAULTS
    options = [f"--override={key}={value}" for key, value in defaults.items()]
    return [*options, *(f"--override-env={key}={name}" for key, name in variables.items()), *arguments]


def followed_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """The names of the variables that the broker gets, by their keys. Ends for others about security or data."""
    variables = kafka_variables(environment)
    for key, name in list(variables.items()):
        if BITNAMI_SECURITY.fullmatch(name):
            if environment[name] not in ("", "PLAINTEXT"):
                give_up(
                    f"{name} is for Bitnami's image, and is not followed; use the variables for Kafka's own settings"
                )
            del variables[key]
        elif key == "log.dir":
            # Kafka ignores it beside log.dirs. In Bitnami's image it is the directory of the program's own log.
            if "log.dirs" not in variables:
                give_up(f"{name} is not followed; use KAFKA_LOG_DIRS")
            del variables[key]
    if environment.get("CLUSTER_ID"):
        variables.setdefault("cluster.id", "CLUSTER_ID")
    return variables


def check_alone(settings: Mapping[str, str], directories: list[Path]) -> None:
    """End if the variables or the volume are those of a broker that has a cluster."""
    voters = settings.get("controller.quorum.voters") or settings.get("controller.quorum.bootstrap.servers") or ""
    if "," in voters or settings.get("process.roles") in ("controller", "broker"):
        give_up(
            "several brokers need a coordination service: run this image as `server`, and set KAFKA_ZOOKEEPER_CONNECT"
            " instead of KAFKA_CONTROLLER_QUORUM_VOTERS"
        )
    if len(directories) > 1 or "${" in str(directories[0]):
        give_up("several directories, or a reference, in KAFKA_LOG_DIRS need KAFKA_ZOOKEEPER_CONNECT")
    data = directories[0]
    if (data / "meta.properties").exists() and not (data / "kafka" / "meta.properties").exists():
        give_up(f"{data} has the logs of a broker of a cluster; set KAFKA_ZOOKEEPER_CONNECT, or use an empty volume")


def kafka_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """The names of the variables by their keys: one underscore is a dot, two are an underscore, three are a hyphen."""
    variables: dict[str, str] = {}
    for name, value in sorted(environment.items()):
        if name.startswith("KAFKA_") and not NOT_SETTINGS.fullmatch(name) and not is_service_link(name, value):
            # Bitnami's image has the longer prefix.
            key = name.removeprefix("KAFKA_").removeprefix("CFG_").lower()
            key = re.sub("_+", lambda run: {1: ".", 2: "_", 3: "-"}.get(len(run[0]), run[0]), key)
            if environment[variables.setdefault(key, name)] != value:
                give_up(f"{variables[key]} and {name} give {key} different values; remove one")
    return {key: name for key, name in variables.items() if not STORE_FILES.fullmatch(name)}


def store_variables(environment: Mapping[str, str], secrets: Path = KAFKA_SECRETS) -> dict[str, str]:
    """The variables for key stores and their passwords, where others name files in /etc/kafka/secrets."""
    variables = {}
    for name in filter(STORE_FILES.fullmatch, environment):
        path = secrets / environment[name]
        if name.endswith("_FILENAME"):
            variables[name.replace("_FILENAME", "_LOCATION")] = str(path)
            continue
        try:
            variables[name.replace("_CREDENTIALS", "_PASSWORD")] = path.read_text().strip()
        except OSError as error:
            # The value is not shown, because the user may have given the password itself.
            give_up(f"{name} does not name a file in {secrets} that can be read: {error.strerror}")
    return variables


def broker_id(data: Path, environment: Mapping[str, str]) -> str:
    """The number of a pod of a StatefulSet. -1 stands for the id in the data or, without one, for a new id."""
    if (data / "meta.properties").exists():
        return "-1"
    ordinal = re.search(r"-(\d{1,3})$", environment.get("HOSTNAME") or socket.gethostname())
    return ordinal[1] if ordinal else "-1"


def listeners_for(settings: Mapping[str, str]) -> dict[str, str]:
    """Defaults for both lists. As in Confluent's image, the broker listens on each advertised port."""
    advertised = [item.strip() for item in settings.get("advertised.listeners", "").split(",") if item.strip()]
    derived = ",".join(re.sub(r"//.*:", "//0.0.0.0:", item) for item in advertised) or "PLAINTEXT://0.0.0.0:9092"
    listeners = settings.get("listeners", derived)
    return {"listeners": listeners, "advertised.listeners": re.sub(r"//(0\.0\.0\.0)?:", "//localhost:", listeners)}


if __name__ == "__main__":
    main()
