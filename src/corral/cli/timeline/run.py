"""``corral timeline run``: the tasks of a process."""

from __future__ import annotations

import shlex
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.cli.advice import complete_advice
from corral.cli.messaging.cluster import Cluster, explain
from corral.cli.options import client_configuration_option, existing_file, json_option
from corral.cli.output import print_error, print_json, print_rows, report_errors
from corral.cli.timeline.options import (
    client_properties,
    command_config_option,
    require_libraries,
    stopping,
    table_options,
    task_options,
    with_data,
)
from corral.cli.timeline.serve import Place, server_options, serving
from corral.client.errors import KeeperError
from corral.kafka.client.errors import ClientError
from corral.system.log_lines import log_to_stderr
from corral.system.settings.errors import ConfigError
from corral.timeline.errors import TimelineError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from corral.kafka.client.properties import ClientProperties
    from corral.sync import Client
    from corral.timeline.iceberg.link import Link
    from corral.timeline.specification.model import Specification
    from corral.timeline.tasks.task import Limits, Task

_SESSION_S: Final = 10.0
_files: Final = click.argument("files", nargs=-1, required=True, type=existing_file, metavar="FILE…")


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
    """Read specifications, and show which columns the datasources will have."""
    require_libraries()
    from corral.timeline.rollup.fields import names_in_filters, names_in_transforms

    for path in files:
        with report_errors(TimelineError):
            given = _read(path)
            names_in_transforms(given)
            names_in_filters(given)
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
@click.option(
    "--zookeeper",
    metavar="HOST:PORT,…",
    help="Share the topic partitions with all runs that use the same Iceberg table and coordination service.",
)
@client_configuration_option
@click.option(
    "--session-timeout",
    type=click.FloatRange(0, min_open=True),
    metavar="SECONDS",
    help="After this long, other runs take over from a silent one.  [default: 10]",
)
@server_options
@json_option
@with_data
@task_options
@table_options
@command_config_option
def run(
    home: Path,
    place: Place,
    files: Sequence[Path],
    once: bool,
    rebind: str | None,
    limits: Limits,
    shared: ClientProperties | None,
    as_json: bool,
    link: Link | None,
    zookeeper: str | None,
    client_configuration: Path | None,
    session_timeout: float | None,
) -> None:
    """Keep a datasource for each file, until SIGTERM or SIGINT.

    A file is a specification in the short form (TOML or YAML), or one of Druid's for Kafka (JSON). After a crash the
    next run continues where the data ends.
    """
    from corral.timeline.tasks.progress import MISSED
    from corral.timeline.tasks.reader import Rebind
    from corral.timeline.tasks.task import Task

    if zookeeper is None and (client_configuration or session_timeout):
        raise click.UsageError("--client-configuration and --session-timeout need --zookeeper")
    if zookeeper is not None and (once or rebind):
        raise click.UsageError("--once and --rebind concern all topic partitions: run them without --zookeeper")
    sources = []
    for path in files:
        given = _read(path)
        properties = client_properties(given, path, shared)
        with Cluster(replace(properties, tuning={})) as cluster:
            cluster.check_access()
        sources.append((given, properties))
    names = [given.name for given, _ in sources]
    if len(set(names)) < len(names):
        raise click.ClickException(f"two files have the same datasource: {', '.join(sorted(names))}")
    log_to_stderr("warning")
    stopped = threading.Event()
    with ExitStack() as stack:
        client = None
        if zookeeper is not None:
            client = stack.enter_context(_connected(zookeeper, client_configuration, session_timeout or _SESSION_S))
        tasks = [
            Task(
                given,
                properties,
                home,
                stopped,
                follows=not once,
                limits=limits,
                rebind=Rebind(rebind) if rebind else None,
                link=link,
                zookeeper=client,
            )
            for given, properties in sources
        ]
        for task in tasks:
            task.prepare()
        stack.enter_context(stopping(stopped))
        if place.port is not None:
            stack.enter_context(serving(home, place, tasks))
        if not once and not as_json:
            click.echo(
                complete_advice(
                    f"Reading {', '.join(names)} until you stop it. In another terminal: corral timeline status"
                )
            )
        failures = _run_showing_progress(tasks, stopped)
    for task in tasks:
        result = (
            {"name": task.specification.name} | task.counts._asdict() | {MISSED: task.missed, "warnings": task.warnings}
        )
        if as_json:
            print_json(result)
        else:
            for warning in task.warnings:
                print_error(complete_advice(f"Warning: {task.name}: {warning}"))
            click.echo(_summarize(task))
    skipped = ", ".join(
        f"{count:,} of {task.name}" for task in tasks if (count := task.counts.unparseable + task.missed)
    )
    if failures:
        error = _explained(*failures[0])
        if skipped and isinstance(error, click.ClickException | TimelineError):
            raise click.ClickException(f"{error}. Records that were skipped before: {skipped}")
        raise error
    if skipped and len(tasks) > 1 and not as_json:
        click.echo(f"Records were skipped: {skipped}")


def _summarize(task: Task) -> str:
    counts = task.counts
    summary = f"{task.name}: {counts.processed + counts.processedWithError:,} records stored"
    if counts.processedWithError:
        summary += f" ({counts.processedWithError:,} of them lack a value that was wrong)"
    reasons = " (tombstones, or filtered by `where` or by time)" if counts.thrownAway else ""
    summary += f", {counts.thrownAway:,} thrown away{reasons}, {counts.unparseable:,} cannot be read"
    if task.missed:
        summary += f", {task.missed:,} deleted by the topic before they were read"
    if counts.processedWithError or counts.unparseable:
        summary += complete_advice(f"; the reasons: corral timeline errors {shlex.quote(task.name)}")
    return summary


@contextmanager
def _connected(hosts: str, properties: Path | None, session_timeout: float) -> Iterator[Client]:
    from corral.sync import connect

    with ExitStack() as stack:
        try:
            client = stack.enter_context(connect(hosts, properties=properties, session_timeout=session_timeout))
        except (KeeperError, ConfigError, ValueError) as error:
            raise click.ClickException(f"--zookeeper: {error}") from error
        yield client


def _explained(task: Task, error: Exception) -> Exception:
    from confluent_kafka import KafkaException

    if isinstance(error, KafkaException):
        return click.ClickException(f"{task.name}: {explain(error)}")
    return click.ClickException(f"{task.name}: {error}") if isinstance(error, ClientError | KeeperError) else error


def _run_showing_progress(tasks: Sequence[Task], stopped: threading.Event) -> list[tuple[Task, Exception]]:
    from corral.timeline.tasks.runner import run_tasks

    if not sys.stderr.isatty():
        return run_tasks(tasks, stopped)
    shown, shown_s = 0, time.monotonic()

    def show() -> None:
        nonlocal shown, shown_s
        records, now_s = sum(task.counts.processed for task in tasks), time.monotonic()
        rate, lag = (records - shown) / (now_s - shown_s), sum(task.lag for task in tasks)
        click.echo(f"\r{records:,} records, {rate:,.0f} a second, {lag:,} to read   ", err=True, nl=False)
        shown, shown_s = records, now_s

    failures = run_tasks(tasks, stopped, show)
    click.echo(err=True)
    return failures
