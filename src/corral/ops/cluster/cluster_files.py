"""The files of a cluster on one machine: an ensemble in ``DIR/zookeeper``, brokers in ``DIR/brokers/1`` and so on."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.ops.cluster.ensemble_files import check_empty, member_configurations, numbered_files, write_files
from corral.system.net.address import bracketed
from corral.zookeeper.server.config.rewriting import escaped

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.ops.cluster.ensemble_files import Ports

COORDINATION: Final = "zookeeper"
BROKERS: Final = "brokers"
PROPERTIES: Final = "server.properties"


def write_cluster(directory: Path, host: str, servers: list[Ports], brokers: Sequence[int]) -> None:
    """Write the configurations of the coordination servers, and of a broker for each port in ``brokers``.

    Raises OSError, for example FileExistsError if the directory is not empty.
    """
    directory = directory.absolute()
    check_empty(directory)
    write_files(directory / COORDINATION, host, servers, observers=0)
    coordination = ",".join(f"{bracketed(host)}:{each.client}" for each in servers)
    _write_brokers(directory, host, brokers, coordination)


def write_nodes(directory: Path, host: str, controllers: Sequence[int], brokers: Sequence[int]) -> None:
    """Write the files of Kafka 4 nodes. The first ones are controllers too, on the ports in ``controllers``.

    Raises OSError, as :func:`write_cluster` does.
    """
    check_empty(directory)
    voters = [f"{bracketed(host)}:{port}" for port in controllers]
    _write_brokers(directory.absolute(), host, brokers, voters)


def _write_brokers(directory: Path, host: str, ports: Sequence[int], coordination: str | list[str]) -> None:
    for number, port in enumerate(ports, 1):
        home = directory / BROKERS / str(number)
        home.mkdir(parents=True)
        address = f"{bracketed(host)}:{port}"
        text = broker_properties(number, address, str(home / "data"), coordination, len(ports))
        (home / PROPERTIES).write_text(text, "ascii")


def _membership(number: int, endpoint: str, coordination: str | list[str]) -> list[str]:
    if isinstance(coordination, str):
        return [f"broker.id={number}", f"listeners={endpoint}", f"zookeeper.connect={coordination}"]
    votes = number <= len(coordination)
    return [
        f"process.roles=broker{',controller' if votes else ''}",
        f"node.id={number}",
        f"listeners={endpoint}{f',CONTROLLER://{coordination[number - 1]}' if votes else ''}",
        "controller.listener.names=CONTROLLER",
        f"controller.quorum.voters={','.join(f'{n}@{voter}' for n, voter in enumerate(coordination, 1))}",
    ]


def broker_properties(
    number: int,
    address: str,
    logs: str,
    coordination: str | list[str],
    brokers: int,
    rack: str | None = None,
) -> str:
    """The configuration of one of some ``brokers``, with settings that lose nothing when one of three fails.

    ``coordination`` is ``zookeeper.connect``, or for a Kafka 4 node the addresses of the controllers 1, 2 and so on.
    """
    replicas = min(brokers, 3)
    in_sync = 2 if replicas == 3 else 1
    lines = [
        *_membership(number, f"PLAINTEXT://{address}", coordination),
        f"log.dirs={escaped(logs)}",
        *([] if rack is None else ["# The copies of a partition go to different racks.", f"broker.rack={rack}"]),
        "",
        "# Each record is on this number of brokers, and is acknowledged (acks=all) once the second number has it.",
        f"default.replication.factor={replicas}",
        f"min.insync.replicas={in_sync}",
        f"offsets.topic.replication.factor={replicas}",
        f"transaction.state.log.replication.factor={replicas}",
        f"transaction.state.log.min.isr={in_sync}",
        f"share.coordinator.state.topic.replication.factor={replicas}",
        f"share.coordinator.state.topic.min.isr={in_sync}",
    ]
    return "\n".join(lines) + "\n"


def cluster_configurations(directory: Path) -> dict[str, Path]:
    """The configurations in ``directory`` by the names of the members: first the servers, then the brokers."""
    brokers = {f"broker {number}": path for number, path in numbered_files(directory / BROKERS, PROPERTIES)}
    return member_configurations(directory / COORDINATION) | brokers
