"""The cluster that a command talks to: options, connection, and errors in one line."""

from __future__ import annotations

import asyncio
import functools
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, Self, TypeVar

import click
from click.core import ParameterSource

from corral.cli.advice import complete_advice, completing_errors
from corral.cli.options import existing_file
from corral.cli.output import report_errors
from corral.kafka.admin.cluster import describe_cluster, describe_topics
from corral.kafka.client import librdkafka
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import BrokerError, ClientError, NoBrokerError, UnavailableError
from corral.kafka.client.properties import read_client_properties
from corral.kafka.protocol.errors import ErrorCode
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping

    from confluent_kafka import KafkaException

    from corral.kafka.admin.cluster import PartitionState
    from corral.kafka.admin.results import Results
    from corral.kafka.client.properties import ClientProperties
    from corral.kafka.protocol.partitions import TopicPartition

T = TypeVar("T")
K = TypeVar("K")
P = ParamSpec("P")

BOOTSTRAP_VARIABLE: Final = "CORRAL_BOOTSTRAP"
_WITHOUT_COORDINATOR: Final = ("(_WAIT_COORD)", "(COORDINATOR_NOT_AVAILABLE)")
_ABOUT_COORDINATORS: Final = (
    "groups and transactions need a topic of the brokers, whose log says if it cannot be created: often "
    "offsets.topic.replication.factor is larger than the number of brokers"
)


class Cluster:
    """Runs admin operations for a command. Use it with ``with``. It connects when it is first needed."""

    def __init__(self, properties: ClientProperties) -> None:
        self.properties = properties
        self._runner = asyncio.Runner()
        self._client: KafkaClient | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._client is not None:
            self._client.close()
        self._runner.close()

    @property
    def address(self) -> str:
        """The bootstrap servers, as the user wrote them."""
        return self.properties.bootstrap_servers

    def check_access(self) -> KafkaClient:
        """Connect. Raises click.ClickException if no broker runs, or all refuse this client."""
        if self._client is None:
            self._client = KafkaClient(self.properties, fail_fast=True)
            with explain_errors(self):
                librdkafka.check_tuning(self.properties)
                self._runner.run(_reach_advertised_broker(self._client))
        return self._client

    def run(
        self,
        operation: Callable[Concatenate[KafkaClient, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """The result of an operation of :mod:`corral.kafka.admin`. Raises click.ClickException."""
        with explain_errors(self):
            return self.call(operation, *args, **kwargs)

    def call(
        self,
        operation: Callable[Concatenate[KafkaClient, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """As :meth:`run`, but the operation's errors are raised as they are."""
        return self._runner.run(operation(self.check_access(), *args, **kwargs))

    def notify(self, text: str) -> None:
        """Show a line that is not part of the output."""
        click.echo(complete_advice(text), err=True)

    def partitions_of(self, topic: str, chosen: Collection[int] = ()) -> list[TopicPartition]:
        """The chosen partitions of a topic, or all. Raises click.ClickException if one does not exist."""
        topics, errors = self.run(describe_topics, [topic]).split()
        for error in errors.values():
            is_unknown = error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            raise click.ClickException(f"there is no topic {topic} at {self.address}" if is_unknown else _reason(error))
        partitions = topics[topic].topic_partitions
        if missing := set(chosen) - {partition.partition for partition in partitions}:
            raise click.ClickException(f"{topic} has no partition {min(missing)}; it has {len(partitions)}")
        return [partition for partition in partitions if not chosen or partition.partition in chosen]

    def partition_states(self, topics: Collection[str]) -> list[PartitionState]:
        """The partitions of some topics, or of all. Raises click.ClickException if a topic does not exist."""
        state = self.run(describe_cluster)
        for name in topics:
            if name not in state.topics:
                raise click.ClickException(f"there is no topic {name} at {self.address}")
        return [partition for partition in state.partitions if not topics or partition.topic in topics]


async def _reach_advertised_broker(client: KafkaClient) -> None:
    """A bootstrap server may work while no advertised address does. librdkafka would then wait for minutes."""
    brokers = (await describe_cluster(client, with_topics=False)).brokers
    if (await client.any_broker()).address in brokers.values():
        return
    errors = []
    for broker_id in brokers:
        try:
            await client.broker(broker_id)
        except UnavailableError as error:
            errors.append(error)
        else:
            return
    raise errors[0]


@contextmanager
def explain_errors(cluster: Cluster) -> Iterator[None]:
    """Turn errors of both clients into a message and exit status 1."""
    from confluent_kafka import KafkaError, KafkaException

    try:
        yield
    except NoBrokerError as error:
        raise click.ClickException(f"no broker answers{_hint_at_option()} ({error.reasons})") from error
    except (ClientError, ConfigError) as error:
        raise click.ClickException(_with_hint(str(error))) from error
    except SystemError as error:
        # librdkafka calls a function of ours although it has raised an error already, which is the cause.
        if not isinstance(error.__cause__, KafkaException):
            raise
        raise click.ClickException(explain(error.__cause__)) from error
    except KafkaException as error:
        if error.args[0].code() in (KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN):
            raise click.ClickException(f"no broker answers at {cluster.address}{_hint_at_option()}") from error
        raise click.ClickException(explain(error)) from error


def _hint_at_option() -> str:
    """Some commands take the brokers from a file, or have options for two clusters."""
    context = click.get_current_context(silent=True)
    options = [] if context is None else context.command.params
    return "; see --bootstrap-server" if any("--bootstrap-server" in option.opts for option in options) else ""


def explain(error: KafkaException) -> str:
    """An error of librdkafka as a message."""
    return _with_hint(librdkafka.explain(error.args[0]))


def _with_hint(text: str) -> str:
    return f"{text}; {_ABOUT_COORDINATORS}" if text.endswith(_WITHOUT_COORDINATOR) else text


def _reason(error: ClientError) -> str:
    text = str(error)
    return _with_hint(text[:1].lower() + text[1:] if isinstance(error, BrokerError) else text)


def report(errors: Mapping[K, ClientError], verb: str, level: str = "Error") -> None:
    """Print a line for each part of an operation that has failed."""
    for key, error in errors.items():
        click.echo(f"{level}: {verb} {key}: {_reason(error)}", err=True)


def require(results: Results[K, T], verb: str, done: str = "") -> dict[K, T]:
    """All values. If parts have failed, print them and exit with status 1.

    A change must give ``done``, such as "deleted": its other parts have taken effect all the same.
    """
    values, errors = results.split()
    if errors and done:
        for key in values:
            click.echo(f"{key}: {done}", err=True)
    report(errors, verb)
    if errors:
        raise click.exceptions.Exit(1)
    return values


def tolerate(results: Results[K, T], verb: str) -> dict[K, T]:
    """The values that there are, with a warning for each other part."""
    values, errors = results.split()
    report(errors, verb, "Warning")
    return values


def load_properties(path: Path | None, overrides: Mapping[str, str] | None = None) -> ClientProperties:
    """Read client properties, and print their warnings. Raises click.ClickException."""
    with report_errors(ConfigError):
        properties = read_client_properties(path, overrides)
    for warning in properties.warnings:
        click.echo(f"Warning: {warning}", err=True)
    return properties


def refuse_replaced_setting(name: str, value: str, option: str) -> None:
    """Raise click.UsageError if ``-X`` gives a setting another value than the one that an option decides."""
    for override in click.get_current_context().params["overrides"]:
        key, _, given = override.partition("=")
        if key == name and given.lower() != value.lower():
            raise click.UsageError(f"-X {override} would have no effect: use {option}")


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """The options that name a cluster; the command gets a :class:`Cluster`."""

    @click.option(
        "-b",
        "--bootstrap-server",
        "servers",
        metavar="HOST:PORT,…",
        envvar=BOOTSTRAP_VARIABLE,
        default="127.0.0.1:9092",
        show_default=True,
        help=f"Brokers to ask first; also from ${BOOTSTRAP_VARIABLE}.",
    )
    @click.option(
        "--command-config",
        "properties",
        type=existing_file,
        help="Client properties, as Kafka's tools take them.",
    )
    @click.option("-X", "overrides", multiple=True, metavar="NAME=VALUE", help="A setting of librdkafka.")
    @functools.wraps(command)
    @completing_errors()
    def with_cluster(servers: str, properties: Path | None, overrides: tuple[str, ...], **others: Any) -> Any:
        settings = {}
        if click.get_current_context().get_parameter_source("servers") is ParameterSource.COMMANDLINE:
            settings["bootstrap.servers"] = servers
        for override in overrides:
            name, separator, value = override.partition("=")
            if not separator:
                raise click.BadParameter(f"{override!r} is not NAME=VALUE", param_hint="-X")
            settings[name] = value
        loaded = load_properties(properties, settings)
        with Cluster(replace(loaded, bootstrap_servers=loaded.bootstrap_servers or servers)) as cluster:
            return command(cluster=cluster, **others)

    return with_cluster
