"""Prepares the directories of a new node, as ``kafka-storage.sh format`` does."""

from __future__ import annotations

import base64
import os
import re
from typing import TYPE_CHECKING, Final

from corral.kafka.kraft.guard import check_taken_over
from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.dirs.directory import QUORUM_DATA
from corral.kafka.metadata.znodes import config_path, encode_config, sanitize
from corral.kafka.security.scram import ITERATIONS_MAX, encode_credential
from corral.kafka.server.config.node import BOOTSTRAP, VOTERS, parse_voters
from corral.node.cluster_identity import new_id, write_identity
from corral.node.record import QuorumRecord
from corral.node.startup import directories_of, has_partitions, stored_cluster_id
from corral.sasl.scram import HASHES, ITERATIONS_MIN, ScramCredential, salt_password
from corral.system.errors import StorageError
from corral.system.host import Machine
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from corral.kafka.server.config import BrokerConfig
    from corral.kafka.server.config.node import NodeSettings
    from corral.system.net.address import Address

_DIRECTORY_ID: Final = re.compile(r":([A-Za-z0-9_-]{22})$")
_SCRAM_FIELD: Final = re.compile(r'\s*(\w+)=(?:"([^"]*)"|([^,]*))(?:,|$)')


def format_node(
    config: BrokerConfig,
    cluster_id: str | None,
    *,
    standalone: bool = False,
    initial_controllers: str | None = None,
    no_initial_controllers: bool = False,
    scram_users: Sequence[str] = (),
    ignores_formatted: bool = False,
) -> tuple[str, list[Path]]:
    """Returns the cluster id, and the directories that were formatted. Raises ConfigError, StorageError."""
    node, machine = config.node, Machine()
    if node is None:
        raise ConfigError("only a node with process.roles, and without zookeeper.connect, is formatted")
    if standalone + (initial_controllers is not None) + no_initial_controllers > 1:
        raise ConfigError("--standalone, --initial-controllers and --no-initial-controllers exclude each other")
    voters, directory_id = _choose_voters(node, initial_controllers, standalone=standalone)
    if node.is_controller and not (voters or no_initial_controllers):
        raise ConfigError(
            f"a controller with {BOOTSTRAP} needs --standalone, --initial-controllers or --no-initial-controllers"
        )
    znodes = _scram_znodes(scram_users)
    check_taken_over(node.node_id, node.metadata_directory, config.storage.directories, node.voters)
    directories = directories_of(config, node)
    stored = stored_cluster_id(node.node_id, directories)
    is_alone = standalone or voters.keys() == {node.node_id}
    cluster_id = cluster_id or config.cluster_id or stored or (new_id(machine) if is_alone else None)
    if cluster_id is None:
        raise ConfigError(f"all nodes need the same --cluster-id; a new one is {new_id(machine)}")
    new = [path for path, identity in zip(directories, read_identities(directories), strict=True) if identity is None]
    formatted = [path for path in directories if path not in new]
    if formatted and not ignores_formatted:
        raise StorageError("the directory is formatted already; --ignore-formatted skips it", formatted[0])
    if stored not in (None, cluster_id):
        raise StorageError(f"the directory belongs to cluster {stored}, not to {cluster_id}", formatted[0])
    if used := next(filter(has_partitions, new), None):
        raise StorageError("the directory has partitions of an unknown cluster, so it is not formatted", used)
    # A record that has voters belongs to a controller that has found its quorum.
    record = QuorumRecord.read(node.metadata_directory / QUORUM_DATA)
    if node.is_controller and node.metadata_directory in new and not (record and record.voters):
        QuorumRecord(voters, not node.voters, znodes).write(node.metadata_directory / QUORUM_DATA)
    for path in new:
        write_identity(path, node.node_id, cluster_id, machine, directory_id if path == directories[0] else None)
    return cluster_id, new


def _choose_voters(
    node: NodeSettings, initial: str | None, *, standalone: bool
) -> tuple[Mapping[int, Address], str | None]:
    """The first voters, and the directory id that ``initial`` has for this node."""
    if not standalone and initial is None:
        return node.voters, None
    if node.voters or not node.is_controller:
        reason = f"{VOTERS} names static voters" if node.voters else "this node is only a broker"
        raise ConfigError(f"--standalone and --initial-controllers are for dynamic voters, but {reason}")
    if initial is None:
        return {node.node_id: node.own_address}, None
    items = [item.strip() for item in initial.split(",") if item.strip()]
    voters = parse_voters(tuple(_DIRECTORY_ID.sub("", item) for item in items), "--initial-controllers")
    if node.node_id not in voters:
        raise ConfigError(f"--initial-controllers does not have node {node.node_id}; use --no-initial-controllers")
    own = _DIRECTORY_ID.search(items[list(voters).index(node.node_id)])
    return voters, own[1] if own else None


def _scram_znodes(arguments: Sequence[str]) -> dict[str, str]:
    users: dict[str, dict[str, str]] = {}
    for argument in arguments:
        mechanism, _, rest = argument.partition("=")
        try:
            user, credential = _parse_scram(mechanism, rest)
        except (ValueError, KeyError):
            # The argument is not shown, because it has a password.
            raise ConfigError(
                f"--add-scram takes MECHANISM=[name=USER,password=PASSWORD] with {' or '.join(HASHES)}; further fields"
                f" are iterations ({ITERATIONS_MIN} to {ITERATIONS_MAX}), salt and saltedpassword"
            ) from None
        users.setdefault(config_path(f"users/{sanitize(user)}"), {})[mechanism] = encode_credential(credential)
    return {path: encode_config(credentials).decode() for path, credentials in users.items()}


def _parse_scram(mechanism: str, text: str) -> tuple[str, ScramCredential]:
    """Raises ValueError, KeyError."""
    inside = text[1:-1]
    fields = {name: quoted or plain for name, quoted, plain in _SCRAM_FIELD.findall(inside)}
    iterations = int(fields.pop("iterations", ITERATIONS_MIN))
    if text != f"[{inside}]" or _SCRAM_FIELD.sub("", inside) or not ITERATIONS_MIN <= iterations <= ITERATIONS_MAX:
        raise ValueError
    if "saltedpassword" in fields:
        salt, salted = (base64.b64decode(fields.pop(name), validate=True) for name in ("salt", "saltedpassword"))
    else:
        salt = base64.b64decode(fields.pop("salt"), validate=True) if "salt" in fields else os.urandom(24)
        salted = salt_password(mechanism, fields.pop("password"), salt, iterations)
    if fields.keys() != {"name"} or not fields["name"]:
        raise ValueError
    return fields["name"], ScramCredential.of_salted(mechanism, salted, salt, iterations)
