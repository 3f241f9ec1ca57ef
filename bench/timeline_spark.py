"""The roll-up of ``bench.timeline``, by `corral timeline` and by Spark Structured Streaming from the same topic.

    python -m bench.timeline_spark [--records 4000000]

Corral runs all cases. Spark does the work of ``iceberg-sums``: it writes sums by minute, region and status to an
Iceberg table in a folder, together with its offsets. It runs in local mode on all processors, with the default JIT
compiler and a heap of 1 GB. It reads the topic as one micro-batch, which is its best case. Its first run is measured
from the start of the JVM, as Corral's is. A second run over the same records shows the rate of a warm JVM. Spark comes
from tools/peers.sh.
"""

from __future__ import annotations

import os
import re
import tempfile
import time
from pathlib import Path
from typing import Any

import click
from tests.support.interop.spark import connect_server

from bench.timeline import CASES, fill_topic, measure_task
from corral.testing import Broker

RECORD = "at BIGINT, region STRING, status STRING, size BIGINT, duration DOUBLE"
SETTINGS = {
    "spark.master": "local[*]",
    "spark.ui.enabled": "false",
    "spark.sql.shuffle.partitions": str(os.cpu_count()),
    "spark.sql.session.timeZone": "UTC",
    "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
    "spark.sql.catalog.lake.type": "hadoop",
}


def roll_up(session: Any, servers: str, name: str, folder: Path) -> None:
    """Read the whole topic into a new table."""
    session.sql(
        f"CREATE TABLE lake.bench.{name} (__time TIMESTAMP, region STRING, status STRING, events BIGINT, "
        "bytes BIGINT, slowest DOUBLE) USING iceberg PARTITIONED BY (days(__time))"
    )
    options = {"kafka.bootstrap.servers": servers, "subscribe": "events", "startingOffsets": "earliest"}
    records = session.readStream.format("kafka").options(**options, minPartitions=os.cpu_count()).load()
    records.selectExpr(f"inline(array(from_json(CAST(value AS STRING), '{RECORD}')))").createTempView(name)
    sums = session.sql(
        "SELECT timestamp_millis(at - at % 60000) AS __time, region, status, count(*) AS events, sum(size) AS bytes, "
        f"max(duration) AS slowest FROM {name} GROUP BY ALL"
    )
    writer = sums.writeStream.format("iceberg").outputMode("complete").trigger(availableNow=True)
    writer.option("checkpointLocation", str(folder / name)).toTable(f"lake.bench.{name}").awaitTermination()


def usage(pid: int) -> tuple[float, int]:
    """Seconds of a processor, and the most megabytes of memory."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    [peak_kb] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(peak_kb) >> 10


def measure_spark(servers: str, records: int) -> None:
    """Print the rates and the memory of Spark's JVM."""
    from pyspark.sql.connect.session import SparkSession

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        settings = SETTINGS | {"spark.sql.catalog.lake.warehouse": str(folder / "lake")}
        started_s, before_s = time.monotonic(), 0.0
        with connect_server(folder / "spark", settings, ("-Xmx1g",)) as (address, pid):
            session = SparkSession.builder.remote(address).create()
            for run in ("cold", "warm"):
                roll_up(session, servers, run, folder)
                elapsed_s, (used_s, peak_mb) = time.monotonic() - started_s, usage(pid)
                [(stored,)] = session.sql(f"SELECT sum(events) FROM lake.bench.{run}").collect()
                if stored != records:
                    raise click.ClickException(f"Spark has stored {stored:,} of {records:,} records")
                click.echo(
                    f"spark, {run}: {records / elapsed_s:,.0f} records a second, {records / (used_s - before_s):,.0f} "
                    f"for each second of a processor, {peak_mb} MB of memory at most"
                )
                started_s, before_s = time.monotonic(), usage(pid)[0]
            session.stop()


@click.command()
@click.option("--records", default=4_000_000, show_default=True)
def main(records: int) -> None:
    """Roll up a topic that is full."""
    with Broker(in_process=False) as broker:
        fill_topic(str(broker.address), records)
        for case in CASES:
            measure_task(case, str(broker.address), records)
        measure_spark(str(broker.address), records)


if __name__ == "__main__":
    main()
