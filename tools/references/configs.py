"""The references of zoo.cfg and server.properties, from the declared settings."""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterator
from dataclasses import MISSING
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from tools.references.markdown import names, paragraph, table

from corral.kafka.metadata.topic_configs import BROKER_KEYS
from corral.kafka.server.config import key_support, model
from corral.kafka.server.config.descriptions import descriptions
from corral.kafka.server.config.key_checks import EFFECTIVE
from corral.kafka.server.config.known_keys import known_keys
from corral.kafka.server.config.node import NodeKeys
from corral.system.settings.declarations import Declaration, declarations
from corral.system.settings.values import Switch
from corral.zookeeper.server.config import model as zoo
from corral.zookeeper.server.config.other_keys import OTHER_KEYS, Support
from corral.zookeeper.server.config.sources import Source

ZOO_SECTIONS = {
    "Data and client port": zoo.ServerConfig,
    "Transaction log and snapshots": zoo.StorageConfig,
    "Znodes": zoo.TreeConfig,
    "Authentication and ACLs": zoo.AuthConfig,
    "Admin port and metrics": zoo.AdminConfig,
    "Console": zoo.GROUPS["console"],
    "Limits": zoo.Limits,
    "Connection throttle": zoo.ConnectionThrottle,
    "Request throttle": zoo.RequestThrottle,
    "Ensembles": zoo.QuorumConfig,
    "TLS for clients": zoo.SecureClientConfig,
    "TLS between members": zoo.QuorumTlsConfig,
}
BROKER_SECTIONS = {
    "Listeners and connections": r"listener|^socket\.|connection|^security\.",
    "TLS": r"^ssl\.",
    "SASL authentication and delegation tokens": r"^sasl\.|^delegation\.|^password\.",
    "ACLs": r"^authorizer|^super\.users|^allow\.everyone",
    "ZooKeeper": r"^zookeeper\.",
    "Tiered storage": r"remote|local\.retention",
    "Logs, retention and compaction": r"^log\.|^compression|^message|^cordoned",
    "Groups and offsets": r"^group\.|^offsets?\.|^share\.",
    "Transactions and idempotence": r"^transaction|^producer\.",
    "Quotas and throttles": r"quota|throttled",
    "Replication and the controller": r"replica|^controlle|leader",
    "Admin port and console": r"^admin\.|^console\.",
    "Schema registry": r"^registry\.",
    "Broker, topics and fetching": r"",
}
"""A key belongs to the first section whose pattern it has."""
_DOCUMENTED_ELSEWHERE = "See [configuration](../zookeeper/configuration.md)."


class Setting(NamedTuple):
    declaration: Declaration
    default: str
    meaning: str


def _settings(group: type) -> dict[str, Setting]:
    """The settings of a dataclass by key, with the docstrings of their fields."""
    definition = ast.parse(inspect.getsource(group)).body[0]
    assert isinstance(definition, ast.ClassDef)
    docstrings = {
        ast.unparse(field.target): str(after.value.value)
        for field, after in pairwise(definition.body)
        if isinstance(field, ast.AnnAssign) and isinstance(after, ast.Expr) and isinstance(after.value, ast.Constant)
    }
    keys = {field.name: declaration.key for field, declaration in declarations(group)}
    settings = {}
    for field, declaration in declarations(group):
        text = re.sub(r"``(.*?)``", lambda name: f"`{keys.get(name[1], name[1])}`", docstrings.get(field.name, ""))
        text = re.sub(r"(^|\. )None\b", r"\1Unset", text).replace("None", "unset")
        settings[declaration.key] = Setting(declaration, _default(field.default, declaration), text)
    return settings


def _default(value: object, declaration: Declaration) -> str:
    if value is MISSING:
        return "required"
    if isinstance(value, bool):
        assert isinstance(declaration.value, Switch)
        value = declaration.value.on if value else declaration.value.off
    elif isinstance(value, tuple | frozenset):
        value = ",".join(map(str, value if isinstance(value, tuple) else sorted(value)))
    return "" if value in (None, "", "-", Path()) else f"`{value}`"


def _described(key: str, meaning: str) -> str:
    if not meaning:
        raise SystemExit(
            f"{key} has no description: give its field a docstring, or a broker's key a line in descriptions.tsv"
        )
    return meaning


def zoo_cfg() -> Iterator[str]:
    assert set(ZOO_SECTIONS.values()) == {zoo.ServerConfig, *zoo.GROUPS.values()}
    yield "# zoo.cfg"
    yield paragraph(
        """Every key of the coordination service. [Configuration](../zookeeper/configuration.md) says where keys can be
        written, what happens to wrong ones, and how to write server lines. Times are in milliseconds and sizes in
        bytes,
        unless a key says otherwise. ¹ marks a system property without the prefix `zookeeper.`"""
    )
    for title, group in ZOO_SECTIONS.items():
        yield f"## {title}"
        rows = (
            (f"`{key}`{' ¹' if declaration.source is Source.JVM else ''}", default, _described(key, meaning))
            for key, (declaration, default, meaning) in _settings(group).items()
        )
        yield table(("Key", "Default", "Meaning"), rows)
    for support, title, text in (
        (Support.HANDLED, "Members and SASL", _DOCUMENTED_ELSEWHERE),
        (
            Support.NOT_SUPPORTED_YET,
            "Keys that are not supported yet",
            "Each gives a warning, or an error if it is about security. `*` stands for other keys than those above.",
        ),
        (
            Support.NO_EFFECT,
            "Keys that have no effect",
            "They tune the JVM, or threads and caches that Corral does not have. Each gives a warning.",
        ),
        (Support.CLIENT, "Keys of the Java client", "They belong in the client's configuration. Each gives a warning."),
    ):
        yield from (f"## {title}", text, names(key.name for key in OTHER_KEYS.values() if key.support is support))


def server_properties() -> Iterator[str]:
    yield "# server.properties"
    yield paragraph(
        """Every key of the broker. See also
        [what happens to wrong keys](../kafka/configuration.md#errors-and-warnings), and
        [which can change while the broker runs](../kafka/configuration.md#changes-without-a-restart).
        A file of Kafka 4 has [some other defaults](../kafka/kraft.md)."""
    )
    declared = {
        key: setting
        for group in (model.BrokerConfig, *model.GROUPS.values())
        for key, setting in _settings(group).items()
    }
    sections: dict[str, list[tuple[str, str, str]]] = {title: [] for title in BROKER_SECTIONS}
    for key in sorted(EFFECTIVE):
        setting, known = declared.get(key), known_keys().get(key)
        default = f"`{known.default}`" if known and known.default else setting.default if setting else ""
        meaning = descriptions().get(key) or _described(key, setting.meaning if setting else "")
        title = next(title for title, pattern in BROKER_SECTIONS.items() if re.search(pattern, key))
        sections[title].append((f"`{key}`", default, meaning))
    for title, rows in sections.items():
        yield from (f"## {title}", table(("Key", "Default", "Meaning"), rows))
    yield "## Topic configs"
    yield "A topic's own value replaces that of the broker's key."
    yield table(
        ("Topic config", "Broker key"),
        ((f"`{name}`", ", ".join(f"`{key.name}`" for key in keys)) for name, keys in sorted(BROKER_KEYS.items())),
    )
    of_nodes = {declaration.key for _, declaration in declarations(NodeKeys)}
    yield from ("## KRaft", "See [the files of Kafka 4](../kafka/kraft.md).", names(key_support.KRAFT | of_nodes))
    yield "## Keys that are refused"
    yield "They are about security or data, and Corral cannot follow them. An empty value is always accepted."
    yield table(
        ("Key", "Accepted", "Reason"),
        (
            (
                f"`{key}`",
                ", ".join(f"`{value.rpartition('.')[2] if value.startswith('org.') else value}`" for value in accepted),
                reason,
            )
            for key, (reason, accepted) in sorted(key_support.RESTRICTED.items())
        ),
    )
    yield "## Keys that give a warning"
    yield from ("Corral lacks their effect. Kafka's default gives no warning.", names(key_support.IGNORED))
    yield "## Keys that have no effect"
    yield from ("They tune what Corral does not have, and are accepted.", names(key_support.NO_EFFECT - of_nodes))
