"""The entry point of the container image.

Without arguments, the variables choose between a coordination server, a broker and a schema registry. Arguments choose
otherwise: ``server``, ``broker``, any other command of ``corral``, a health check tool, a shell, or ``pod`` for the
Helm chart.
"""

from __future__ import annotations

import logging
import os
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from corral.ops.container.defaults import VARIABLE, Defaults, write_broker_file, write_defaults
from corral.ops.container.server import configuration_file, write_configuration
from corral.ops.container.variables import kafka_variables, role_of
from corral.ops.container.volumes import path_of
from corral.ops.errors import OpsError
from corral.system.child_python import python_command
from corral.system.errors import StorageError
from corral.system.settings.errors import ConfigError

_START_SCRIPTS: Final = {
    "/etc/kafka/docker/run": "broker",
    "/opt/bitnami/scripts/kafka/run.sh": "broker",
    "start-kafka.sh": "broker",
    "/opt/bitnami/scripts/zookeeper/run.sh": "server",
    "/etc/confluent/docker/run": None,
}
"""The commands of other images. None: the variables choose."""
_TOOLS: Final = ("kafka-topics", "kafka-broker-api-versions", "kafka-cluster", "kafka-metadata-quorum", "cub", "ub")
_SHELLS: Final = ("sh", "bash", "/bin/sh", "/bin/bash")


def main() -> None:
    """Replace this process by the server, so that it gets the signals of the container.

    The image has links to this program under the names of other images' commands. Such a name is the first argument.
    """
    logging.basicConfig(format="entrypoint: %(message)s")
    try:
        _dispatch(sys.argv[1:] if Path(sys.argv[0]).name == "entrypoint.py" else sys.argv)
    except (OpsError, ConfigError, StorageError, OSError) as error:
        sys.exit(f"entrypoint: {error}")


def _dispatch(arguments: list[str]) -> NoReturn:
    command, *rest = arguments or [role_of(os.environ)]
    if command in _START_SCRIPTS:
        command = _START_SCRIPTS[command] or role_of(os.environ)
    name = Path(command).name.removesuffix(".sh")
    if command == "pod":
        _run_for_chart(rest)
    # The last two need a stopped broker or its file, so they may run in a container of their own.
    if [command, *rest] == ["broker"] or (command in ("recover", "tiers") and kafka_variables(os.environ)):
        # A start reports the same errors, and the other commands may have their own file.
        with suppress(OpsError, ConfigError, StorageError):
            _describe_broker(Defaults())
    if command in ("broker", "takeover", "format"):
        _run_for_broker(command, rest)
    if command == "registry":
        # Imported here because other containers start sooner without it.
        from corral.ops.container.registry import registry_arguments

        _run(command, *registry_arguments(os.environ), *rest)
    if name in ("server", "zkServer") and rest in ([], ["start-foreground"]):
        # Confluent's image gives KAFKA_OPTS to ZooKeeper too, and it may name the JAAS file.
        flags = (os.environ.get(variable, "") for variable in ("KAFKA_OPTS", "SERVER_JVMFLAGS"))
        os.environ["SERVER_JVMFLAGS"] = " ".join(flags)
        _run("server", str(_describe_server(Defaults())))
    if name == "zkServer" and rest == ["status"]:
        _run("status", str(configuration_file(os.environ)))
    if name in _TOOLS:
        # Imported here because servers start sooner without it.
        from corral.cli.container.health_tools import tools

        tools.main(["cub" if name == "ub" else name, *rest], prog_name="")
    if command in _SHELLS:
        os.execvp(command, arguments)
    _run(*arguments)


def _run_for_chart(arguments: list[str]) -> NoReturn:
    if "CORRAL_SECURITY_PROTOCOL" not in os.environ:
        raise OpsError("`pod` is only for the containers of the Helm chart")
    if arguments in (["broker"], ["controller"], ["server"]):
        _run_server_pod(arguments[0])
    # Imported here because other containers start sooner without it.
    from corral.cli.container.pods import pod

    # The first process of a container ignores a signal for which it has no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    pod.main(arguments, prog_name="pod")


def _run_server_pod(kind: str) -> NoReturn:
    # Imported here because other containers start sooner without them.
    import asyncio

    from corral.ops.pods.credentials import Credentials
    from corral.ops.pods.idle import is_held, stay_idle
    from corral.ops.pods.settings import first_users
    from corral.ops.pods.starting import prepare_member, prepare_node

    original, credentials, is_idle = dict(os.environ), Credentials(os.environ), is_held(os.environ)
    if kind == "server":
        defaults = prepare_member(os.environ, credentials)
        # The disk of an idle pod may be full.
        path = _describe_server(defaults, path_of("tmp/zoo.cfg") if is_idle else None)
        if not is_idle:
            _run("server", str(path))
    else:
        defaults = prepare_node(os.environ, credentials, is_broker=kind == "broker")
        _describe_broker(defaults)
        if not is_idle:
            _run_for_broker("broker", [], first_users(credentials))
    if not asyncio.run(stay_idle(original)):
        sys.exit(0)
    # From the beginning, because the Secrets may have changed meanwhile.
    os.execve(sys.executable, sys.orig_argv, original)


def _describe_server(defaults: Defaults, path: Path | None = None) -> Path:
    """Write zoo.cfg, and what the commands in this container need to find the server."""
    # Imported here because a broker starts sooner without it.
    from corral.ops.processes.server_arguments import data_directories

    path, znodes = write_configuration(os.environ, path), []
    if VARIABLE in os.environ:
        # The server explains what is wrong with a file.
        with suppress(OpsError):
            znodes = [str(directory) for directory in reversed(data_directories(path))]
        write_defaults(os.environ, defaults._replace(configuration=str(path), znodes=znodes))
    return path


def _describe_broker(defaults: Defaults) -> None:
    """Write what the commands in this container need to find the broker."""
    # Imported here because a coordination server starts sooner without them.
    from corral.kafka.log.dirs.directory import QUORUM_DATA
    from corral.ops.container.broker import plan_broker

    if VARIABLE in os.environ:
        environment = dict(os.environ)
        plan = plan_broker(environment)
        znodes = [str(plan.directories[0] / QUORUM_DATA)] if plan.is_node else []
        path = write_broker_file(environment, plan.arguments)
        write_defaults(environment, defaults._replace(configuration=path, znodes=znodes))


def _run_for_broker(command: str, own: list[str], scram_users: Sequence[str] = ()) -> NoReturn:
    # Imported here because a coordination server starts sooner without it.
    from corral.ops.container.broker import plan_broker, prepare_directories

    environment = dict(os.environ)
    has_file = any(Path(word).is_file() for word in own)
    plan = plan_broker(environment, own if command == "broker" or has_file else ())
    os.environ.update(environment)
    arguments = plan.arguments
    if command == "broker":
        prepare_directories(plan._replace(scram_users=[*plan.scram_users, *scram_users]))
    elif not has_file:
        if not plan.is_node and not {"-h", "--help"} & set(own):
            raise OpsError(f"`{command}` needs KAFKA_PROCESS_ROLES and the other variables of a node, or its file")
        # The command demands a file, and the variables have all settings.
        arguments = arguments._replace(properties=arguments.properties or Path(os.devnull), data_dir=None)
    # The user's own options come later, and so they win.
    file = [] if arguments.properties is None else [str(arguments.properties)]
    _run(command, *arguments._replace(properties=None).as_arguments(), *own, *file)


def _run(*arguments: str) -> NoReturn:
    """Become ``corral`` with these arguments."""
    command = python_command("-m", "corral", *arguments)
    os.execv(command[0], command)
