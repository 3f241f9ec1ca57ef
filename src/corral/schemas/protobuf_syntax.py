"""The syntax tree of a ``.proto`` file. Names and options are as they were written."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias

FIELD_NUMBER_MAX: Final = 2**29 - 1
ENUM_NUMBER_MAX: Final = 2**31 - 1


class Word(str):
    """An identifier or a number in an option. Any other ``str`` there stood in quotes."""

    __slots__ = ()


Value: TypeAlias = "str | list[Value] | dict[str, Value]"
"""In a string, the bytes of escapes from ``\\200`` on are surrogates, as with the error handler surrogateescape."""


class Option(NamedTuple):
    """An option. The path of ``(a.b).c = 1`` is ``("(a.b)", "c")``."""

    path: tuple[str, ...]
    value: Value

    @property
    def is_custom(self) -> bool:
        """Whether its path has an extension."""
        return any(step[0] == "(" for step in self.path)


class Range(NamedTuple):
    """Numbers, with both ends. ``last`` is None for a single number."""

    first: int
    last: int | None = None


@dataclass(slots=True)
class Field:
    """A field. The options include ``default`` and ``json_name``."""

    label: str
    type: str
    """For a map, the type of its values."""
    name: str
    number: int
    options: list[Option]
    key_type: str = ""
    """Only a map has one."""
    group: Message | None = None
    has_sorted_options: bool = False
    """Otherwise ``default`` and ``json_name`` are printed last."""


@dataclass(slots=True)
class Block:
    """A ``oneof`` with its name, or an ``extend`` with the name of the extended message."""

    name: str
    fields: list[Field] = field(default_factory=list)
    options: list[Option] = field(default_factory=list)


class Constant(NamedTuple):
    """A value of an enum."""

    name: str
    number: int
    options: list[Option]


@dataclass(slots=True)
class Enum:
    """An enum. ``reserved`` has one list for each such statement."""

    name: str
    constants: list[Constant] = field(default_factory=list)
    options: list[Option] = field(default_factory=list)
    reserved: list[list[Range | str]] = field(default_factory=list)
    visibility: str = ""


class Extensions(NamedTuple):
    """The statement that gives numbers to extensions."""

    ranges: list[Range]
    options: list[Option]


@dataclass(slots=True, kw_only=True)
class Scope:
    """What both a file and a message can declare."""

    options: list[Option] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)
    enums: list[Enum] = field(default_factory=list)
    extends: list[Block] = field(default_factory=list)
    message_order: list[str] = field(default_factory=list)
    """The names of the messages, and of those that maps and groups imply, in the order of the text."""


@dataclass(slots=True)
class Message(Scope):
    """A message, or the body of a group. ``fields`` lacks the members of oneofs."""

    name: str
    fields: list[Field] = field(default_factory=list)
    oneofs: list[Block] = field(default_factory=list)
    reserved: list[list[Range | str]] = field(default_factory=list)
    extensions: list[Extensions] = field(default_factory=list)
    visibility: str = ""


class Method(NamedTuple):
    """An ``rpc``."""

    name: str
    request: str
    response: str
    streams: tuple[bool, bool]
    options: list[Option]


class Service(NamedTuple):
    """A service."""

    name: str
    methods: list[Method]
    options: list[Option]


class Import(NamedTuple):
    """An import. ``kind`` is empty, "public", "weak" or "option"."""

    kind: str
    name: str


@dataclass(slots=True)
class File(Scope):
    """A file. It has a syntax, an edition, or neither."""

    syntax: str = ""
    edition: str = ""
    package: str = ""
    imports: list[Import] = field(default_factory=list)
    services: list[Service] = field(default_factory=list)


def camel_case(name: str) -> str:
    """The default JSON name of a field."""
    return re.sub(r"_+(.?)", lambda match: match[1].upper(), name)


def entry_name(field_name: str) -> str:
    """The name of the message that a map implies."""
    return f"{camel_case(f'_{field_name}')}Entry"


def parse_integer(word: str) -> int:
    """Read a decimal, hexadecimal or octal number. Raises ValueError."""
    return int(word, 8) if re.fullmatch("-?0[0-7]+", word) else int(word, 16 if "x" in word.lower() else 10)
