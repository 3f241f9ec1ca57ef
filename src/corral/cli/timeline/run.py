"""``corral timeline run``: the tasks of a process."""

from __future__ import annotations

import sys
import threading
import time
from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.files.options import existing_files, print_error, print_json
from corral.cli.messaging.cluster import Cluster, explain
from corral.cli.messaging.output import json_option, print_rows
from corral.cli.servers.foreground import log_to_stderr
from corral.cli.timeline.options import client_properties, command_config_option, stopping, task_options, with_data
from corral.cli.timeline.serve import Place, server_options, serving
from corral.kafka.client.errors import ClientError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.kafka.client.properties import ClientProperties
    from corral.timeline.specification.model import Specification
    from corral.timeline.tasks.task import Limits, Task

_SHOW_S: Final = 1.0
_files: Final = click.argument("files", nargs=-1, required=True, type=existing_files, metavar="FILE…")


def _read(path: Path) -> Specification:
    from corral.timeline.specification.files import read_file

    given = read_file(path)
    for warning in given.warnings:
        print_error(f"Warning: {path}: {warning}")
    return given


@click.command()
@_files
@json_option
def check(files: Sequence[Path], as_json: bool) -> None:
    """Read specifications, and show which columns the data sets will have."""
    from corral.timeline.errors import TimelineError
    from corral.timeline.rollup.fields import names_in_filters, names_in_transforms

    for path in files:
        try:
            given = _read(path)
            names_in_transforms(given)
            names_in_filters(given)
        except TimelineError as error:
            raise click.ClickException(str(error)) from error
        rows = [
            (column.name, "auto" if column.is_auto else column.type.value, column.merge or "dimension")
            for column in given.columns()[1:]
        ]
        if not as_json:
            source = given.pattern or ", ".join(given.topics)
            click.echo(f"{given.name}: from {source} at {given.client['bootstrap.servers']}")
        print_rows(("COLUMN", "TYPE", "MERGED BY"), rows, as_json=as_json)
        if given.discovers and not as_json:
            click.echo("and a dimension for each other field of the records")


@click.command()
@_files
@click.option("--once", is_flag=True, help="End when everything is stored, instead of following.")
@click.option("--port", type=click.IntRange(0, 65535), help="Answer queries there, too; 0 takes a free port.")
@click.option(
    "--rebind",
    type=click.Choice(["committed", "earliest"]),
    help="Where to continue if a topic is in another cluster, or was created again.",
)
@server_options
@json_option
@with_data
@task_options
@command_config_option
def run(
    home: Path,
    place: Place,
    port: int | None,
    files: Sequence[Path],
    once: bool,
    rebind: str | None,
    limits: Limits,
    shared: ClientProperties | None,
    as_json: bool,
) -> None:
    """Keep a data set for each file, until SIGTERM or SIGINT.

    A file is a specification in the short form (TOML or YAML), or one of Druid's for Kafka (JSON). After a crash the
    next run continues where the data ends.
    """
    from corral.timeline.tasks.reader import Rebind
    from corral.timeline.tasks.task import MISSED, Task

    stopped = threading.Event()
    tasks = []
    for path in files:
        given = _read(path)
        properties = client_properties(given, path, shared)
        with Cluster(replace(properties, tuning={})) as cluster:
            cluster.check_access()
        tasks.append(
            Task(
                given,
                properties,
                home,
                stopped,
                follows=not once,
                limits=limits,
                rebind=Rebind(rebind) if rebind else None,
            )
        )
    names = [task.specification.name for task in tasks]
    if len(set(names)) < len(names):
        raise click.ClickException(f"two files have the same data set: {', '.join(sorted(names))}")
    log_to_stderr("warning")
    for task in tasks:
        task.prepare()
    with ExitStack() as stack:
        stack.enter_context(stopping(stopped))
        if port is not None:
            stack.enter_context(serving(home, place._replace(port=port), tasks))
        if not once and not as_json:
            click.echo(f"Reading {', '.join(names)} until you stop it. In another terminal: corral timeline status")
        failures = _run_all(tasks, stopped)
    for task in tasks:
        result = (
            {"name": task.specification.name} | task.counts._asdict() | {MISSED: task.missed, "warnings": task.warnings}
        )
        if as_json:
            print_json(result)
        else:
            for warning in task.warnings:
                print_error(f"Warning: {task.name}: {warning}")
            click.echo(_summarize(task))
    if failures:
        raise failures[0]


def _summarize(task: Task) -> str:
    counts = task.counts
    summary = f"{task.name}: {counts.processed + counts.processedWithError:,} records stored"
    if counts.processedWithError:
        summary += f" ({counts.processedWithError:,} of them without a value that is wrong)"
    summary += f", {counts.thrownAway:,} thrown away, {counts.unparseable:,} cannot be read"
    if task.missed:
        summary += f", {task.missed:,} deleted by the topic before they were read"
    if counts.processedWithError or counts.unparseable:
        summary += f"; the reasons: corral timeline errors {task.name}"
    return summary


def _run_all(tasks: Sequence[Task], stopped: threading.Event) -> list[Exception]:
    """Run each in a thread, and show how far they are. The first failure ends all."""
    from confluent_kafka import KafkaException

    failures: list[Exception] = []

    def work(task: Task) -> None:
        try:
            task.run()
        except KafkaException as error:
            failures.append(click.ClickException(f"{task.specification.name}: {explain(error)}"))
        except ClientError as error:
            failures.append(click.ClickException(f"{task.specification.name}: {error}"))
        except Exception as error:
            failures.append(error)
        else:
            return
        stopped.set()

    threads = [threading.Thread(target=work, args=(task,), name=task.specification.name) for task in tasks]
    for thread in threads:
        thread.start()
    before: dict[str, Any] = {"records": 0, "s": time.monotonic()}
    while any(thread.is_alive() for thread in threads):
        for thread in threads:
            thread.join(_SHOW_S / len(threads))
        if sys.stderr.isatty():
            records, now_s = sum(task.counts.processed for task in tasks), time.monotonic()
            rate = (records - before["records"]) / (now_s - before["s"])
            lag = sum(task.lag for task in tasks)
            click.echo(f"\r{records:,} records, {rate:,.0f} a second, {lag:,} to read   ", err=True, nl=False)
            before = {"records": records, "s": now_s}
    if sys.stderr.isatty():
        click.echo(err=True)
    return failures
