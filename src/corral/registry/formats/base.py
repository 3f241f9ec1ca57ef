"""What the three schema types have in common."""

from __future__ import annotations

import json
import math
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Generator
from decimal import Decimal
from json.encoder import encode_basestring
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, NoReturn, Self, TypeAlias, TypeVar

from corral.schemas.kinds import SchemaError
from corral.system.documents import parse_json

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

N = TypeVar("N")

NESTING_MAX: Final = 128
PROBLEMS_MAX: Final = 20
NAMES_MAX: Final = 200
_STEPS_MAX: Final = 500_000
"""About a second. Unions of unions could otherwise keep a thread busy for hours."""
_CPU_MAX_S: Final = 10.0
"""For steps that are dear themselves, such as those with a huge enum or pattern."""
_PATH_MAX: Final = 1000
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class Source(NamedTuple):
    """A schema with the names and texts of all its references, each after its own."""

    type: str
    text: str
    imports: tuple[tuple[str, str], ...] = ()


class Problem(NamedTuple):
    """Why a reader cannot read a writer's data."""

    path: str
    code: str
    reason: str

    def __str__(self) -> str:
        return f"{self.path}: {self.reason} ({self.code})"


class Parsed(ABC):
    """A schema that can be compared. All else is computed when it is first used, because most are old versions."""

    size: int
    """About how many bytes it takes, without the imports that it shares with other schemas."""
    names: Iterable[str] = ()
    """Some words that every text of this schema contains."""
    indexes: object = None
    """How records name their part of the schema. The texts of one schema can differ in this."""
    objection: str | None = None
    """Why it cannot be a new version. Older registries have stored such schemas, and their subjects keep working."""

    @property
    @abstractmethod
    def text(self) -> str:
        """The canonical text, which is stored."""

    @property
    @abstractmethod
    def normalized(self) -> str:
        """The text without the differences of order that have no meaning."""

    @property
    @abstractmethod
    def identity(self) -> object:
        """What is equal for all texts that count as one schema."""

    @abstractmethod
    def verify(self) -> None:
        """Set ``objection``, and prepare the texts. Raises SchemaError or ValueError."""

    def is_stored_as(self, stored: Self, *, normalize: bool) -> bool:
        """Whether a client that has this schema can use the id of a stored one."""
        return stored.identity == self.identity or (normalize and stored.normalized == self.normalized)

    def is_equivalent(self, other: Self) -> bool:
        """Whether consumers read the same with both schemas, which different registries may have stored."""
        former = self.former_text(normalize=True)
        return self.indexes == other.indexes and (
            self.identity == other.identity
            or self.normalized == other.normalized
            or (former is not None and former == other.former_text(normalize=True))
        )

    def former_text(self, *, normalize: bool) -> str | None:
        """The canonical text of earlier versions of this registry, if it is known and may differ."""
        return None

    @abstractmethod
    def problems_reading(self, writer: Self, *, is_lenient: bool) -> Iterable[Problem]:
        """Nothing if this schema can read the writer's data. Raises SchemaError."""

    def formatted(self, name: str) -> str | None:
        """The text for the parameter ``format``. None if that format is for another schema type."""
        return None


class _Pair(NamedTuple):
    reader: Any
    writer: Any


Rules: TypeAlias = Generator[Problem | _Pair, Any, None]
"""Yields problems. Through :meth:`Comparison.problems` it also yields the pairs whose problems it needs."""
Query: TypeAlias = Generator[_Pair, Any, list[Problem]]


class Comparison(ABC, Generic[N]):
    """Compares two graphs of types, which may have cycles and long paths, with a bounded amount of work."""

    def __init__(self) -> None:
        self._accepted: dict[tuple[int, int], None] = {}
        self._refused: dict[tuple[int, int], list[Problem]] = {}
        self._steps = 0
        self._cpu_end_s = time.thread_time() + _CPU_MAX_S

    def count_step(self, weight: int = 1) -> None:
        """Raise SchemaError when the work is too much."""
        self._steps += weight
        if self._steps > _STEPS_MAX or time.thread_time() > self._cpu_end_s:
            raise SchemaError("the schemas are too complex to compare")

    def run(self, reader: N, writer: N, step: str = "") -> list[Problem]:
        """The problems of a pair of nodes, with ``step`` before their paths. Its stack is a list, not Python's."""
        stack: list[tuple[tuple[int, int], int, Rules, dict[Problem, None]]]
        stack = [((0, 0), 0, self.compare(reader, writer, step), {})]
        response: list[Problem] | None = None
        while True:
            pair, known, rules, problems = stack[-1]
            try:
                item, response = rules.send(response), None
            except StopIteration:
                stack.pop()
                response = list(problems)[:PROBLEMS_MAX]
                if not stack:
                    return response
                if response:
                    # What relied on this pair being compatible is forgotten.
                    self._refused[pair] = response
                    while len(self._accepted) > known:
                        self._accepted.popitem()
                continue
            if isinstance(item, Problem):
                problems[item] = None
                continue
            self.count_step()
            pair = id(item.reader), id(item.writer)
            if item.reader is item.writer or pair in self._accepted or pair in self._refused:
                response = self._refused.get(pair, [])
            else:
                stack.append((pair, len(self._accepted), self.differences(*item), {}))
                # Within its own comparison a pair counts as compatible.
                self._accepted[pair] = None

    def problems(self, reader: N, writer: N, step: str = "") -> Query:
        """For the rules: ``yield from`` gives the problems of a pair, with ``step`` before their paths."""
        found = yield _Pair(reader, writer)
        return [problem._replace(path=_shortened(step + problem.path)) for problem in found]

    def compare(self, reader: N, writer: N, step: str = "") -> Rules:
        """For the rules: yields the problems of a pair as their own."""
        yield from (yield from self.problems(reader, writer, step))

    @abstractmethod
    def differences(self, reader: N, writer: N) -> Rules:
        """The rules. Paths are relative to the pair."""


def _shortened(path: str) -> str:
    return path if len(path) <= _PATH_MAX else f"{path[: _PATH_MAX // 2 - 3]}...{path[-_PATH_MAX // 2 :]}"


def load_json(text: str | bytes, parse_float: Callable[[str], object] | None = None) -> Any:
    """Strict JSON of limited depth. Raises ValueError."""
    document = parse_json(
        text, nesting_max=NESTING_MAX, parse_constant=_refuse_number, parse_float=parse_float or _finite
    )
    level = [document]
    while level:
        inner: list[Any] = []
        for node in level:
            if isinstance(node, dict | list):
                inner += [*node, *node.values()] if isinstance(node, dict) else node
            elif isinstance(node, str) and _SURROGATE.search(node):
                raise ValueError("it has half of a surrogate pair")
        level = inner
    return document


def dump_json(document: object, *, sort: bool = False) -> str:
    """Without white space."""
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False, sort_keys=sort)


def dump_json_with(show_number: Callable[[Any], str], document: object, *, sort: bool = False) -> str:
    """As :func:`dump_json`, with a function that prints floats and Decimals. The library takes none."""

    def dump(node: object) -> str:
        if isinstance(node, str):
            return encode_basestring(node)
        if isinstance(node, dict):
            return f"{{{','.join(f'{dump(key)}:{dump(node[key])}' for key in (sorted(node) if sort else node))}}}"
        if isinstance(node, list):
            return f"[{','.join(map(dump, node))}]"
        return show_number(node) if isinstance(node, float | Decimal) else json.dumps(node)

    return dump(document)


def _finite(text: str) -> float:
    return number if math.isfinite(number := float(text)) else _refuse_number(text)


def _refuse_number(text: str) -> NoReturn:
    raise ValueError(f"{text[:20]} is not a finite number")
