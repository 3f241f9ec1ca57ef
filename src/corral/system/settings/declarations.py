"""Settings declared as fields of frozen dataclasses: each with its key, the kind of its value and its default.

    @dataclass(frozen=True, slots=True, kw_only=True)
    class Limits:
        max_connections: int = setting("max.connections", Whole(0), 100)

        def __post_init__(self) -> None:
            admit(self)

So a file can be read by the declarations, and a value made by a program is checked by them, too.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator
from dataclasses import Field, dataclass, field, fields
from typing import Any, TypeVar

from corral.system.settings.errors import ConfigError
from corral.system.settings.redaction import redact_value
from corral.system.settings.values import Secret, Value

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Declaration:
    """What is known about one setting besides its type and default."""

    key: str
    value: Value[Any]
    source: enum.Enum | None = None
    """Where the program that a file was written for reads the setting from, if it has several places."""


def setting(key: str, value: Value[Any], default: T, source: enum.Enum | None = None) -> T:
    """A dataclass field that is the setting ``key``."""
    declaration = Declaration(key, value, source)
    declared: T = field(default=default, repr=not isinstance(value, Secret), metadata={"declaration": declaration})
    return declared


def declarations(settings: type) -> Iterator[tuple[Field[Any], Declaration]]:
    """The fields of a group of settings that are declared as settings, in order."""
    for each in fields(settings):
        declaration = each.metadata.get("declaration")
        if declaration is not None:
            yield each, declaration


def admit(settings: object) -> None:
    """Check every setting of a new frozen value, and replace those whose kind replaces them.

    Raises:
        ConfigError: a value is refused.
    """
    for each, declaration in declarations(type(settings)):
        value = getattr(settings, each.name)
        if value is None and each.default is None:
            continue
        try:
            used = declaration.value.admit(value)
        except ValueError:
            key, accepts = declaration.key, declaration.value.accepts
            raise ConfigError(f"{key}={redact_value(key, str(value))} is refused; accepted is {accepts}", key) from None
        object.__setattr__(settings, each.name, used)
