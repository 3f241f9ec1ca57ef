"""The files of a cluster on one machine: an ensemble in ``DIR/zookeeper``, brokers in ``DIR/brokers/1`` and so on."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.ops.cluster.ensemble_files import member_configurations, numbered_files, write_files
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
    if directory.exists() and any(directory.iterdir()):
        raise FileExistsError(f"{directory} is not empty")
    write_files(directory / COORDINATION, host, servers, observers=0)
    place = bracketed(host)
    coordination = ",".join(f"{place}:{each.client}" for each in servers)
    for number, port in enumerate(brokers, 1):
        home = directory / BROKERS / str(number)
        home.mkdir(parents=True)
        text = broker_properties(number, f"{place}:{port}", str(home / "data"), coordination, len(brokers))
        (home / PROPERTIES).write_text(text, "ascii")


def broker_properties(
    number: int, address: str, logs: str, coordination: str, brokers: int, rack: str | None = None
) -> str:
    """The configuration of one of some ``brokers``, with settings that lose nothing when one of three fails."""
    replicas = min(brokers, 3)
    in_sync = 2 if replicas == 3 else 1
    lines = [
        f"broker.id={number}",
        f"listeners=PLAINTEXT://{address}",
        f"log.dirs={escaped(logs)}",
        f"zookeeper.connect={coordination}",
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
