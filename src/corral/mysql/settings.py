"""What a task copies from where to where, and the table of ``tasks.toml`` that says so."""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from difflib import get_close_matches
from enum import Enum
from pathlib import Path
from typing import Any, Final

from corral.mysql.errors import ReplicationError
from corral.mysql.schema.selection import Selection
from corral.mysql.servers import Address
from corral.mysql.source.row_filter import why_unusable
from corral.system.net.urls import parse_url
from corral.system.settings.errors import ConfigError


class ConflictRule(Enum):
    """Which side is right."""

    STOP = "stop"
    """A person decides."""
    SOURCE = "source"
    TARGET = "target"
    NEWEST = "newest"
    """The row with the larger value in a column, such as the time of its last change."""


@dataclass(frozen=True, slots=True)
class Topics:
    """Topics that get a record for each changed row."""

    brokers: str
    prefix: str
    """The topic of a table is PREFIX.DATABASE.TABLE."""
    properties: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Settings of librdkafka, such as those for TLS and SASL."""
    heartbeat_s: int = 0
    """How often a heartbeat record is written; 0: never."""
    schemas: bool = False
    """Whether records carry their schemas, for Kafka Connect's JsonConverter."""


@dataclass(frozen=True, slots=True)
class Webhook:
    """A program that takes changes over HTTP."""

    url: str = field(repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    """What each request has, such as ``Authorization``."""
    rows: int = 500
    """The changes in one request at most."""


@dataclass(frozen=True, slots=True)
class TaskSettings:
    """A task."""

    name: str
    source: Address
    target: Address
    selection: Selection = field(default_factory=Selection)
    first_copy: bool = True
    """Copy the tables before following their changes. Otherwise both sides must be the same at the start."""
    server_id: int | None = None
    """The number of the task among the replicas of the source; by default it follows from the name."""
    two_way: bool = False
    """Another task copies changes of the target to the source."""
    conflicts: ConflictRule = ConflictRule.STOP
    """What to do when a row of the target is not as the source had it."""
    newest_by: str | None = None
    """The column that tells which row is the newest."""
    writers: int = 4
    """How many transactions are applied to the target at once."""
    topics: Topics | None = None
    """Where changes go instead of to the target."""
    webhook: Webhook | None = None
    """Where changes go instead of to the target."""
    start_at: str | None = None
    """Where a new task begins, without a snapshot: GTIDs, or ``FILE:OFFSET``."""
    truncates: bool = False
    """Whether a record tells that DDL has removed the rows of a table."""
    source_topics: Topics | None = None
    """Where changes come from instead of from the source."""

    @property
    def writes_records(self) -> bool:
        """Whether the target is not a database."""
        return self.topics is not None or self.webhook is not None

    @property
    def replica_id(self) -> int:
        """The number of the task among the replicas of the source.

        It belongs to the task and not to the machine, so that a new runner throws out one that only seems to be dead.
        """
        return self.server_id or 0x40000000 | zlib.crc32(self.name.encode()) & 0x3FFFFFFF


_KEYS: Final = (
    "source",
    "target",
    "topics",
    "webhook",
    "include",
    "exclude",
    "hide",
    "where",
    "rename",
    "first_copy",
    "start_at",
    "server_id",
    "two_way",
    "conflicts",
    "newest_by",
    "writers",
    "truncates",
)
_OWN_PROPERTIES: Final = frozenset(
    {"bootstrap.servers", "metadata.broker.list", "transactional.id", "group.id", "isolation.level"}
    | {"enable.auto.commit", "enable.partition.eof", "auto.offset.reset"}
)
_FROM_TOPICS: Final = frozenset({"source", "target", "include", "exclude", "hide", "rename"})
"""The keys of a task whose source is topics."""
_PASSWORDS: Final = ("password_env", "password_file")


def read_task(name: str, table: Mapping[str, Any]) -> TaskSettings:
    """The settings of a task from its table. Raises ReplicationError with the key that is wrong."""
    _check_keys(name, table, _KEYS)
    renamed = _typed(name, table, "rename", dict, {})
    for key, value in renamed.items():
        if not isinstance(value, str) or not value:
            raise ReplicationError(f"{name}.rename.{key} must be a text")
    topics = _read_topics(f"{name}.topics", table["topics"]) if "topics" in table else None
    webhook = _read_webhook(f"{name}.webhook", table["webhook"]) if "webhook" in table else None
    targets = [key for key in ("target", "topics", "webhook") if key in table]
    if len(targets) > 1:
        raise ReplicationError(f"{name} has both {' and '.join(targets)}: make several tasks of it")
    rules = [rule.value for rule in ConflictRule]
    rule = _typed(name, table, "conflicts", str, "stop")
    if rule not in rules:
        raise ReplicationError(f"{name}.conflicts must be one of {', '.join(rules)}, not {rule!r}")
    if (rule == "newest") != ("newest_by" in table):
        raise ReplicationError(f'{name}: conflicts = "newest" and newest_by = "COLUMN" belong together')
    start_at = _typed(name, table, "start_at", str, None)
    if start_at is not None and (not start_at.strip() or table.get("first_copy") is not False):
        raise ReplicationError(f"{name}.start_at needs GTIDs or FILE:OFFSET, and first_copy = false")
    if "truncates" in table and topics is None and webhook is None:
        raise ReplicationError(f"{name}.truncates is for topics and webhooks: a database always follows a TRUNCATE")
    source_topics = _read_source_topics(name, table)
    return TaskSettings(
        name,
        _read_address(f"{name}.source", table.get("source")) if source_topics is None else Address(),
        _read_address(f"{name}.target", table.get("target")) if topics is None and webhook is None else Address(),
        Selection(
            _patterns(name, table, "include", ("*",)),
            _patterns(name, table, "exclude", ()),
            renamed,
            _hidden(name, table),
            _filters(name, table),
        ),
        first_copy=_typed(name, table, "first_copy", bool, True),
        server_id=_typed(name, table, "server_id", int, None),
        two_way=_typed(name, table, "two_way", bool, False),
        conflicts=ConflictRule(rule),
        newest_by=_typed(name, table, "newest_by", str, None),
        writers=_typed(name, table, "writers", int, 4),
        topics=topics,
        webhook=webhook,
        start_at=start_at,
        truncates=_typed(name, table, "truncates", bool, False),
        source_topics=source_topics,
    )


def _read_source_topics(name: str, table: Mapping[str, Any]) -> Topics | None:
    source = table.get("source")
    if not isinstance(source, Mapping) or "brokers" not in source:
        return None
    if others := sorted(table.keys() - _FROM_TOPICS):
        raise ReplicationError(
            f"{name}.{others[0]} cannot be used if the source is topics: known are {', '.join(sorted(_FROM_TOPICS))}"
        )
    _check_keys(f"{name}.source", source, ("brokers", "prefix", "properties", "command_config"))
    return _read_topics(f"{name}.source", source)


def _filters(name: str, table: Mapping[str, Any]) -> dict[str, str]:
    filters = dict(_typed(name, table, "where", dict, {}))
    if filters and table.get("two_way"):
        raise ReplicationError(f"{name}: with two_way, both servers have the same rows: remove where")
    for pattern, condition in filters.items():
        if not isinstance(condition, str):
            raise ReplicationError(f'{name}.where.{pattern} must be a text: write "shop.orders" = "total > 0"')
        if reason := why_unusable(condition):
            raise ReplicationError(f"{name}.where.{pattern} cannot be used: {reason}")
    return filters


def _read_topics(place: str, table: object) -> Topics:
    if not isinstance(table, Mapping) or "brokers" not in table or "prefix" not in table:
        raise ReplicationError(f"{place} needs brokers and prefix")
    # The commands replace command_config by its settings when they read the file.
    _check_keys(place, table, ("brokers", "prefix", "properties", "command_config", "heartbeat_s", "schemas"))
    if "command_config" in table:
        raise ReplicationError(f"{place}.command_config must be the path of a file, in tasks.toml")
    prefix = _typed(place, table, "prefix", str, None)
    if not re.fullmatch(r"[a-zA-Z0-9._-]+", prefix):
        raise ReplicationError(f"{place}.prefix may have only letters, digits, '.', '_' and '-', not {prefix!r}")
    properties = _typed(place, table, "properties", dict, {})
    for key, value in properties.items():
        if key in _OWN_PROPERTIES:
            raise ReplicationError(f"{place}.properties: the task sets {key} itself")
        if not isinstance(value, str | int | float):
            raise ReplicationError(
                f"{place}.properties.{key} must be a text or a number: put names with dots in quotes"
            )
    texts = {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in properties.items()}
    heartbeat_s = _typed(place, table, "heartbeat_s", int, 0)
    if heartbeat_s < 0:
        raise ReplicationError(f"{place}.heartbeat_s must be at least 0, not {heartbeat_s}")
    schemas = _typed(place, table, "schemas", bool, False)
    return Topics(_typed(place, table, "brokers", str, None), prefix, texts, heartbeat_s, schemas)


def _read_webhook(place: str, table: object) -> Webhook:
    if not isinstance(table, Mapping) or "url" not in table:
        raise ReplicationError(f"{place} needs url")
    _check_keys(place, table, ("url", "headers", "rows"))
    url = _typed(place, table, "url", str, None)
    try:
        parse_url(url)
    except ValueError as error:
        raise ReplicationError(f"{place}.url: {error}") from None
    headers = _typed(place, table, "headers", dict, {})
    for key, value in headers.items():
        if not isinstance(value, str) or not value.isprintable() or not key.isascii():
            raise ReplicationError(f"{place}.headers.{key} must be a text in one line")
    rows = _typed(place, table, "rows", int, 500)
    if rows < 1:
        raise ReplicationError(f"{place}.rows must be at least 1, not {rows}")
    return Webhook(url, headers, rows)


def _check_keys(place: str, table: Mapping[str, Any], known: tuple[str, ...]) -> None:
    for key in table:
        if key not in known:
            near = get_close_matches(key, known, 1)
            advice = f"did you mean {near[0]}?" if near else f"known are {', '.join(known)}"
            raise ReplicationError(f"{place} has the unknown key {key}: {advice}")


def _typed(place: str, table: Mapping[str, Any], key: str, kind: type, default: Any) -> Any:
    value = table.get(key, default)
    # True is an int for Python, but not for people.
    if value is not default and (not isinstance(value, kind) or (kind is int and isinstance(value, bool))):
        names = {str: "a text", int: "a number", bool: "true or false", list: "a list", dict: "a table"}
        raise ReplicationError(f"{place}.{key} must be {names[kind]}, not {value!r}")
    return value


def _patterns(place: str, table: Mapping[str, Any], key: str, default: tuple[str, ...]) -> tuple[str, ...]:
    value = _typed(place, table, key, list, default)
    if not all(isinstance(each, str) and each for each in value):
        raise ReplicationError(f'{place}.{key} must be a list of names, such as ["shop", "crm.customers"]')
    return tuple(value)


def _hidden(name: str, table: Mapping[str, Any]) -> tuple[str, ...]:
    patterns = _patterns(name, table, "hide", ())
    for pattern in patterns:
        if pattern.count(".") != 2:
            raise ReplicationError(f"{name}.hide: {pattern!r} is not DATABASE.TABLE.COLUMN")
    return patterns


def _read_address(place: str, table: object) -> Address:
    if not isinstance(table, Mapping):
        raise ReplicationError(f"{place} is missing: it needs host, user and password")
    known = {each.name: each for each in fields(Address)}
    _check_keys(place, table, (*known, *_PASSWORDS))
    values = {key: _typed(place, table, key, int if key == "port" else str, None) for key in known if key in table}
    if sum(key in table for key in ("password", *_PASSWORDS)) > 1:
        raise ReplicationError(f"{place} has more than one password")
    variable = _typed(place, table, "password_env", str, None)
    if variable is not None:
        if variable not in os.environ:
            raise ReplicationError(f"{place}.password_env: the environment has no variable {variable}")
        values["password"] = os.environ[variable]
    file = _typed(place, table, "password_file", str, None)
    if file is not None:
        try:
            values["password"] = Path(file).read_text().rstrip("\r\n")
        except OSError as error:
            raise ReplicationError(f"{place}.password_file: cannot read {file}: {error.strerror}") from error
    try:
        return Address(**values)
    except ConfigError as error:
        raise ReplicationError(f"{place}: {error}") from error
