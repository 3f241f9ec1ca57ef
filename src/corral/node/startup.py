"""What a node reads from its directories before it opens a port."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from corral.kafka.kraft.guard import check_taken_over
from corral.kafka.log.checkpoints import read_identities
from corral.kafka.log.dirs.directory import QUORUM_DATA, partition_of
from corral.kafka.security.acl_store import znode_path
from corral.kafka.security.acls import CLUSTER_PATTERNS
from corral.node.member_settings import MemberSettings
from corral.node.record import QuorumRecord
from corral.system.errors import StorageError
from corral.system.net.address import Address
from corral.zookeeper.storage.files import CURRENT_EPOCH, VERSION_DIRECTORY

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.kafka.kraft.takeover import Takeover
    from corral.kafka.server.config import BrokerConfig
    from corral.kafka.server.config.node import NodeSettings
    from corral.system.disk.filesystem import FileSystem


class NodeStorage(NamedTuple):
    """What the directories say."""

    cluster_id: str | None
    """None if the node takes that of its cluster."""
    member: MemberSettings | None
    """None on a node that is only a broker."""
    takeover: Takeover | None
    """Apache's metadata that is still to be imported."""
    directories: tuple[Path, ...]
    """See :func:`directories_of`."""
    broker_id: int | None
    """None on a node that is only a controller."""
    has_run: bool
    """Whether partitions prove that the controllers must know this broker."""


def directories_of(config: BrokerConfig, node: NodeSettings) -> tuple[Path, ...]:
    """The directories that get a ``meta.properties``, the one for metadata first."""
    return tuple(dict.fromkeys((node.metadata_directory, *(config.storage.directories if node.is_broker else ()))))


def open_storage(
    config: BrokerConfig, node: NodeSettings, filesystem: FileSystem, *, accepts_loss: bool = False
) -> NodeStorage:
    """Check the directories, and record the voters. Raises StorageError; then nothing has changed.

    With ``accepts_loss``, partitions without metadata do not keep the controller from beginning a new cluster.
    """
    listener = node.listeners[0].name
    takeover = check_taken_over(
        node.node_id, node.metadata_directory, config.storage.directories, node.voters, listener
    )
    directories = directories_of(config, node)
    cluster_id = stored_cluster_id(node.node_id, directories) or config.cluster_id
    has_run = not accepts_loss and any(map(has_partitions, directories))
    if not node.is_controller:
        return NodeStorage(cluster_id, None, takeover, directories, node.node_id, has_run)
    directory = node.metadata_directory / QUORUM_DATA
    stored = QuorumRecord.read(directory)
    record = _choose_record(node, stored, takeover)
    has_data = (directory / VERSION_DIRECTORY / CURRENT_EPOCH).exists()
    if has_data and stored is None:
        raise StorageError(
            "quorum.json is missing; restore it, or remove this directory if others have the metadata", directory
        )
    has_lost_data = has_run and not (has_data or takeover)
    if has_lost_data and node.is_only_controller and record.voters.keys() <= {node.node_id}:
        raise StorageError(
            "log.dirs has partitions, but the only controller has no metadata. Is metadata.log.dir right, and its disk"
            " mounted? The logs of a broker with ZooKeeper need zookeeper.connect. If the metadata is lost,"
            " `corral recover --new-cluster` creates the topics again",
            directory,
        )
    if record != stored and record.voters:
        record.write(directory, filesystem)
    is_secured = config.authorizer.authorizer_class_name or any(each.tls or each.mechanisms for each in node.listeners)
    member = MemberSettings(
        node_id=node.node_id,
        cluster_id=cluster_id,
        directory=directory,
        record=record,
        first_znodes=record.znodes if takeover is None else _cluster_acls(takeover),
        listener_name=listener,
        own_address=node.own_address,
        listens_at=tuple(each.address for each in node.listeners if each.address is not None),
        controllers=node.controllers,
        has_lost_data=has_lost_data,
        fetch_timeout_ms=node.fetch_timeout_ms,
        secured=config if is_secured else None,
    )
    return NodeStorage(cluster_id, member, takeover, directories, node.node_id if node.is_broker else None, has_run)


def _cluster_acls(takeover: Takeover) -> dict[str, str]:
    """They decide who may connect, and the import itself needs a connection."""
    znodes = takeover.read_znodes()
    return {path: znodes[path].decode() for path in map(znode_path, CLUSTER_PATTERNS) if path in znodes}


def stored_cluster_id(node_id: int, directories: Sequence[Path]) -> str | None:
    """The cluster in ``meta.properties``. Raises StorageError if a directory belongs to another node or cluster."""
    cluster_id = None
    for directory, identity in zip(directories, read_identities(directories), strict=True):
        if identity is None:
            continue
        if identity.broker_id not in (None, node_id):
            raise StorageError(
                f"the directory belongs to node {identity.broker_id}, but node.id is {node_id}", directory
            )
        cluster_id = cluster_id or identity.cluster_id
        if identity.cluster_id not in (None, cluster_id):
            raise StorageError(
                f"the directory belongs to cluster {identity.cluster_id}, others to {cluster_id}", directory
            )
    return cluster_id


def _choose_record(node: NodeSettings, stored: QuorumRecord | None, takeover: Takeover | None) -> QuorumRecord:
    """As in Kafka, a dynamic quorum stays dynamic, and a static one becomes dynamic when the file drops its voters."""
    if stored is not None and stored.is_dynamic and stored.voters:
        return stored
    record = stored or QuorumRecord()
    if node.voters:
        return replace(record, voters=node.voters, is_dynamic=False)
    if stored is not None:
        return replace(stored, is_dynamic=True)
    if takeover is not None:
        return QuorumRecord({node_id: Address(host, port) for node_id, host, port in takeover.voters})
    return QuorumRecord({node.node_id: node.own_address} if node.names_only_itself else {})


def has_partitions(directory: Path) -> bool:
    """Whether a broker has used a directory."""
    try:
        return any(partition_of(path.name) and path.is_dir() for path in directory.iterdir())
    except OSError:
        # It is missing, or the broker will take it for failed.
        return False
