"""Every key that a Kafka 3.9 broker knows, with its type and default, from ``kafka_keys.tsv``.

Each line of the file has the key, its type and its default, or ``\\N`` if there is none.
"""

from __future__ import annotations

import enum
import functools
from pathlib import Path
from typing import Final, NamedTuple

_NO_DEFAULT: Final = "\\N"


class Scope(enum.Enum):
    """Where a setting can be changed while the broker runs."""

    CLUSTER = "cluster"
    """For one broker, or for all."""
    BROKER = "broker"
    """For one broker."""
    STATIC = "static"
    """Only in ``server.properties``."""
    DYNAMIC = "dynamic"
    """For one broker, or for all. Clients see it only if it is set."""
    HIDDEN = "hidden"
    """Only there, and clients do not see it."""


class KnownKey(NamedTuple):
    """One key. The type is one of BOOLEAN, CLASS, DOUBLE, INT, LIST, LONG, PASSWORD, SHORT and STRING."""

    name: str
    type: str
    default: str | None
    scope: Scope

    @property
    def is_sensitive(self) -> bool:
        """Whether the value must not be shown."""
        return self.type == "PASSWORD"


@functools.cache
def known_keys() -> dict[str, KnownKey]:
    """All keys, by name."""
    text = Path(__file__).with_name("kafka_keys.tsv").read_text("utf-8")
    keys = {}
    for line in text.splitlines():
        name, kind, default, scope = line.split("\t")
        keys[name] = KnownKey(name, kind, None if default == _NO_DEFAULT else default, Scope(scope))
    return keys
