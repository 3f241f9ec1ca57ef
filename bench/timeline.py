"""Topics by time: how fast records are rolled up, and queries beside the same rows without aggregation.

    python -m bench.timeline ingest [--records 3000000] [--case sums] [--rounds 5] [--save]
    python -m bench.timeline late [--records 5000] [--days 30 --days 300] [--rounds 5] [--save]
    python -m bench.timeline commits [--commits 1000] [--save]
    python -m bench.timeline rows DIR [--millions 100]
    python -m bench.timeline queries DIR [--millions 100] [--rounds 5] [--save]

``ingest`` starts a broker, fills a topic with records in JSON, and measures `corral timeline run --once`, with the
start of the process. ``commits`` measures commits to an Iceberg table, while a task's merges go on. ``rows`` writes
events of a week as Parquet files, and rolls them up by minute with sketches by hour. ``queries`` asks both the same, in
DuckDB with the same settings. ``late`` stores records with random times in an Iceberg table, and measures a second run
that adds as many.
"""

from __future__ import annotations

import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import click

from bench.harness import results
from bench.harness.results import OURS, Result
from corral.system.clock import Clock
from corral.testing import Broker
from corral.timeline import datasources
from corral.timeline.catalog import Catalog
from corral.timeline.columns import SQL_TYPES, TIME
from corral.timeline.engine import connect
from corral.timeline.iceberg.link import Link
from corral.timeline.rollup.grouping import group
from corral.timeline.specification.short import read_short
from corral.timeline.storage import DataSet
from corral.timeline.tasks.upkeep import Upkeep

DAYS = 7
SPECIFICATION = {
    "topic": "events",
    "time": "at",
    "dimensions": ["region", "status"],
    "sketch_step": "1h",
    "measures": {
        "events": "count",
        "bytes": "sum(size) as long",
        "slowest": "max(duration)",
        "users": "distinct(user)",
        "durations": "quantiles(duration)",
    },
}
SUMS = SPECIFICATION | {"measures": {name: SPECIFICATION["measures"][name] for name in ("events", "bytes", "slowest")}}
EVERY_RECORD = {"topic": "events", "time": "at", "dimensions": "all", "rollup": False}
# The specification and the options of each case of ``ingest``.
CASES = {
    "sums": (SUMS, []),
    "sketches": (SPECIFICATION, []),
    "iceberg-sums": (SUMS, ["--iceberg"]),
    "iceberg-records": (EVERY_RECORD, ["--iceberg"]),
}
TITLES = {
    "sums": "sums to a folder",
    "sketches": "sums and two sketches to a folder",
    "iceberg-sums": "sums to Iceberg",
    "iceberg-records": "every record to Iceberg (`rollup = false`)",
}
USERS = "finalize(combine_aggr(to_aggregate_state(users, 'approx_count_distinct', ['VARCHAR'])))"
P99 = "finalize(combine_aggr(to_aggregate_state(durations, 'approx_quantile', ['DOUBLE', 'FLOAT'], [NULL, 0.99])))"
LAST_DAY = "__time >= TIMESTAMP '2026-01-07'"
HOUR = "date_trunc('hour', __time)"
# What is asked, the rows that count, the group, and the aggregate over the datasource and over single events.
QUERIES = [
    ("events of the week", "true", "1", "sum(events)", "count(*)"),
    ("events by hour", "true", HOUR, "sum(events)", "count(*)"),
    ("events by region", "true", "region", "sum(events)", "count(*)"),
    ("last day by hour and region", LAST_DAY, f"{HOUR}, region", "sum(events)", "count(*)"),
    ("last day by minute, one region", f"{LAST_DAY} AND region = 'region-7'", "__time", "sum(events)", "count(*)"),
    ("bytes by region and status", "true", "region, status", "sum(bytes)", "sum(size)"),
    ("errors by hour", "status = '500'", HOUR, "sum(events)", "count(*)"),
    ("slowest by region, last day", LAST_DAY, "region", "max(slowest)", "max(duration)"),
    ("users by hour, last day", LAST_DAY, HOUR, USERS, "approx_count_distinct(user)"),
    ("99th percentile by region, last day", LAST_DAY, "region", P99, "approx_quantile(duration, 0.99)"),
]


with_rounds = click.option("--rounds", default=5, show_default=True)
with_save = click.option("--save", is_flag=True, help="Store the rounds in build/bench/results.json.")


def report(result: Result, save: bool) -> None:
    click.echo(result.title)
    for metric, sides in result.figures.items():
        for side, values in sides.items():
            click.echo(f"  {side}, {results.METRICS[metric].title}: {results.with_range(values)}")
    if save:
        results.save(result)


@click.group()
def main() -> None:
    """Measure `corral timeline`."""


@main.command()
@click.argument("directory", type=click.Path(path_type=Path))
@click.option("--millions", default=100, show_default=True, help="The number of events to write, in millions.")
def rows(directory: Path, millions: int) -> None:
    """Write events, and the datasource of them."""
    given = read_short(SPECIFICATION, directory)
    (directory / "raw").mkdir(parents=True, exist_ok=True)
    with connect(memory="4GB", temporary=directory / "spill") as connection:
        if not (directory / "events").exists():
            DataSet.create(directory, "events", given.columns()).close()
        with DataSet(directory / "events") as data_set:
            for day in range(len(data_set.manifest.segments), DAYS):
                file = directory / "raw" / f"{day}.parquet"
                count = millions * 1_000_000 // DAYS
                connection.execute(
                    f"COPY (SELECT TIMESTAMP '2026-01-01' + INTERVAL '{day} days' "
                    f"+ to_microseconds(range * 86400000000 // {count}) AS moment, "
                    f"'region-' || (hash(range, {day}) % 20) AS region, "
                    f"CASE WHEN hash(range, 1, {day}) % 100 < 95 THEN '200' "
                    f"ELSE (hash(range) % 4 * 100 + 200)::VARCHAR END AS status, "
                    f"hash(range, 2, {day}) % 1000000 AS user, hash(range, 3) % 10000 AS size, "
                    f"-ln((hash(range, 4, {day}) % 1000000 + 1) / 1000001) * 100 AS duration FROM range({count})) "
                    f"TO '{file}' (COMPRESSION zstd)"
                )
                started_s = time.monotonic()
                connection.execute(
                    f"CREATE OR REPLACE TEMP VIEW used AS "
                    f"SELECT *, date_trunc('minute', moment) AS {TIME} FROM '{file}'"
                )
                rolled_up = group(
                    "used",
                    ["region", "status"],
                    {"events": "count(*)", "bytes": "sum(size)::BIGINT", "slowest": "max(duration)"},
                    {
                        "users": f"approx_count_distinct(user) EXPORT_STATE::{SQL_TYPES['distinct']}",
                        "durations": f"approx_quantile(duration, 0.5) EXPORT_STATE::{SQL_TYPES['quantiles']}",
                    },
                    given.sketch_step,
                )
                connection.execute(f"CREATE OR REPLACE TEMP TABLE rows AS {rolled_up}")
                data_set.commit(add=data_set.write(connection, "rows"))
                click.echo(f"day {day + 1}: {count:,} events rolled up in {time.monotonic() - started_s:.1f} s")


@main.command()
@click.argument("directory", type=click.Path(path_type=Path, exists=True))
@click.option(
    "--millions", default=0, help="Write this many million events before the queries. 0 uses the existing events."
)
@with_rounds
@with_save
def queries(directory: Path, millions: int, rounds: int, save: bool) -> None:
    """Run the same queries on both sides in turn. The first round fills the caches, and does not count."""
    if millions:
        click.get_current_context().invoke(rows, directory=directory, millions=millions)
    measured = []
    catalog = Catalog(directory)
    manifest = catalog.manifest("events")
    raw = list((directory / "raw").glob("*.parquet"))
    with connect() as connection:
        connection.execute(f"CREATE VIEW rolled_up AS {catalog.rows(manifest)}")
        connection.execute(
            f"CREATE VIEW events AS SELECT *, moment AS {TIME} FROM read_parquet({[str(file) for file in raw]})"
        )
        [(events,)] = connection.execute("SELECT count(*) FROM events").fetchall()
        size = sum(file.stat().st_size for file in raw)
        click.echo(f"{events:,} events, {size / 1e6:,.0f} MB")
        click.echo(
            f"{sum(each.rows for each in manifest.segments):,} rows, "
            f"{sum(each.size for each in manifest.segments) / 1e6:,.1f} MB"
        )
        for name, where, by, rolled_up, single in QUERIES:
            result = Result("timeline-queries", name, f"{name}; {events:,} events")
            group_by = by.replace("__time", "date_trunc('minute', __time)") if by == "__time" else by
            sides = ((OURS, "rolled_up", rolled_up), ("DuckDB on single events", "events", single))
            for turn in range(rounds + 1):
                for side, source, aggregate in sides:
                    statement = f"SELECT {group_by}, {aggregate} FROM {source} WHERE {where} GROUP BY ALL ORDER BY ALL"
                    started_s = time.perf_counter()
                    connection.execute(statement).fetchall()
                    if turn:
                        result.add(side, {"response_ms": (time.perf_counter() - started_s) * 1000})
            report(result, save=False)
            measured.append(result)
    if save:
        results.save(*measured)


def fill_topic(servers: str, records: int) -> None:
    """Write the events of one day to the topic ``events``."""
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": servers, "compression.type": "lz4", "linger.ms": 50})
    for number in range(records):
        value = (
            f'{{"at":{1767225600000 + number * 86400000 // records},"region":"region-{number % 20}",'
            f'"status":"{200 if number % 19 else 500}","user":{number * 7919 % 100000},"size":{number % 10000},'
            f'"duration":{number % 997 / 7:.3f},"page":"/page/{number % 1000}"}}'
        )
        producer.produce("events", value)
        if number % 50_000 == 0:
            producer.flush()
    producer.flush()


def run_once(case: str, folder: Path, records: int, **settings: str) -> tuple[float, float, float]:
    """Let a process read its topic to the end. Returns its seconds, its seconds of CPU, and its peak memory in MiB."""
    specification, options = CASES[case]
    file = folder / "events.json"
    file.write_text(json.dumps(specification | settings | {"name": "events"}))
    command = [sys.executable, "-m", "corral", "timeline", "run", str(file), "--once", "--data-dir", str(folder)]
    started_s = time.monotonic()
    with subprocess.Popen([*command, *options], stdout=subprocess.DEVNULL) as process:
        usage = os.wait4(process.pid, 0)[2]
    elapsed_s = time.monotonic() - started_s
    stored = Catalog(folder).manifest("events").counters["processed"]
    if stored != records:
        raise click.ClickException(f"{case}: {stored:,} of {records:,} records were stored")
    return elapsed_s, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def measure_task(case: str, servers: str, records: int, rounds: int = 1, *, save: bool = False) -> None:
    """Print the rate and the memory of a task that reads the whole topic."""
    result = Result("timeline", f"{case}-{records}", f"{records:,} records, {TITLES[case]}")
    for _ in range(rounds):
        with tempfile.TemporaryDirectory() as folder:
            elapsed_s, cpu_s, memory_mib = run_once(case, Path(folder), records, servers=servers)
        result.add(OURS, {"records_s": records / elapsed_s, "cpu_us": cpu_s * 1e6 / records, "memory_mib": memory_mib})
    report(result, save)


@main.command()
@click.option("--records", default=3_000_000, show_default=True)
@click.option("--case", "cases", type=click.Choice(list(CASES)), multiple=True, help="[default: all]")
@with_rounds
@with_save
def ingest(records: int, cases: tuple[str, ...], rounds: int, save: bool) -> None:
    """Roll up a topic that is full."""
    with Broker(in_process=False) as broker:
        fill_topic(str(broker.address), records)
        for case in cases or CASES:
            measure_task(case, str(broker.address), records, rounds, save=save)


@main.command()
@click.option("--records", default=5000, show_default=True, help="Of each of the two runs.")
@click.option("--days", "spans", default=(30, 300), multiple=True, show_default=True)
@with_rounds
@with_save
def late(records: int, spans: tuple[int, ...], rounds: int, save: bool) -> None:
    """Add late records to each day of a table, and merge its files."""
    from confluent_kafka import Producer

    rng = random.Random(0)
    with Broker(in_process=False) as broker:
        servers = str(broker.address)
        producer = Producer({"bootstrap.servers": servers})
        for days in spans:
            result = Result("timeline", f"late-{records}-{days}", f"{records:,} late records over {days:,} days")
            for topic in (f"late-{days}-{number}" for number in range(rounds)):
                with tempfile.TemporaryDirectory() as folder:
                    for run in (1, 2):
                        for number in range(records):
                            at_ms = 1735689600000 - 1 - rng.randrange(days * 86_400_000)
                            event = {"at": at_ms, "region": number % 20, "status": 200, "size": number, "duration": 1.5}
                            producer.produce(topic, json.dumps(event))
                        producer.flush()
                        before = _count_commits(folder)
                        _, cpu_s, _ = run_once(
                            "iceberg-sums", Path(folder), run * records, servers=servers, topic=topic
                        )
                    result.add(OURS, {"cpu_s": cpu_s, "commits": _count_commits(folder) - before})
            report(result, save)


def _count_commits(folder: str) -> int:
    return len(list(Path(folder).rglob("*.metadata.json")))


class _FastClock(Clock):
    """Lets snapshots age as between the commits of a task."""

    skipped_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.skipped_ms


@main.command()
@click.option("--commits", "count", default=1000, show_default=True)
@with_save
def commits(count: int, save: bool) -> None:
    """Commit a file every ten seconds of a simulated clock. Each tenth of the commits is a day of data."""
    clock = _FastClock()
    result = Result("timeline", "commits", f"a commit to Iceberg, after {count // 2:,} others")
    with tempfile.TemporaryDirectory() as folder, connect(threads=1) as connection:
        home = Path(folder)
        given = read_short(SUMS, home)
        datasources.create_if_missing(home, "events", given.columns(), given.given, Link())
        with datasources.open_writer(home, "events", clock=clock) as writer:
            upkeep = Upkeep(writer, given, threading.Event())
            for day in range(10):
                connection.execute(
                    f"CREATE OR REPLACE TABLE rows AS SELECT TIMESTAMP '2026-01-01' + INTERVAL '{day} days' AS {TIME}, "
                    "range::VARCHAR AS region, '200' AS status, 1 AS events, 1 AS bytes, 1.0 AS slowest FROM range(20)"
                )
                times = []
                for number in range(day * count // 10, (day + 1) * count // 10):
                    clock.skipped_ms += 10_000
                    started_s = time.process_time()
                    writer.commit(writer.write(connection, "rows"), after={"events": {0: number}})
                    times.append((time.process_time() - started_s) * 1000)
                    if number % 3 == 0:
                        upkeep.run(connection, number * 10_000)
                size = Path(writer.manifest.table.metadata_location).stat().st_size
                click.echo(
                    f"up to commit {number + 1}: median {statistics.median(times):.1f} ms of a processor, "
                    f"{size / 1000:.1f} kB of metadata, {len(writer.manifest.segments)} data files"
                )
                if day >= 5:
                    result.add(OURS, {"cpu_s": statistics.median(times) / 1000})
    report(result, save)


if __name__ == "__main__":
    main()
