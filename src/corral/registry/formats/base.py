"""What the three schema types have in common."""

from __future__ import annotations

import json
import math
import re
import time
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, NoReturn, Self, TypeVar

from corral.schemas.kinds import SchemaError
from corral.system.documents import parse_json

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

N = TypeVar("N")

NESTING_MAX: Final = 128
PROBLEMS_MAX: Final = 20
NAMES_MAX: Final = 200
_STEPS_MAX: Final = 500_000
"""About a second. Unions of unions could otherwise keep a thread busy for hours."""
_CPU_MAX_S: Final = 10.0
"""For steps that are dear themselves, such as those with a huge enum or pattern."""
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
    """A valid schema."""

    text: str
    """The canonical text, which is stored."""
    normalized: str
    """Also without the differences of order that have no meaning."""
    identity: str
    """The same for all texts that count as one schema."""
    names: Iterable[str] = ()
    """Some words that every text of this schema contains."""
    objection: str | None = None
    """Why it cannot be a new version. Older registries have stored such schemas, and their subjects keep working."""

    @abstractmethod
    def problems_reading(self, writer: Self, *, is_lenient: bool) -> Iterable[Problem]:
        """Nothing if this schema can read the writer's data. Raises SchemaError."""

    def formatted(self, name: str) -> str | None:
        """The text for the parameter ``format``. None if that format is for another schema type."""
        return None


class Comparison(ABC, Generic[N]):
    """Compares two graphs of types, which may have cycles, with a bounded amount of work."""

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

    def compare(self, reader: N, writer: N, step: str = "") -> list[Problem]:
        """The problems of a pair of nodes, with ``step`` before their paths."""
        self.count_step()
        pair, known = (id(reader), id(writer)), len(self._accepted)
        if pair not in self._accepted and pair not in self._refused:
            # Within its own comparison a pair counts as compatible. If it is not, what relied on that is forgotten.
            self._accepted[pair] = None
            if problems := list(dict.fromkeys(self.differences(reader, writer)))[:PROBLEMS_MAX]:
                self._refused[pair] = problems
                while len(self._accepted) > known:
                    self._accepted.popitem()
        return [problem._replace(path=step + problem.path) for problem in self._refused.get(pair, ())]

    @abstractmethod
    def differences(self, reader: N, writer: N) -> Iterator[Problem]:
        """The rules. Paths are relative to the pair."""


def load_json(text: str | bytes) -> Any:
    """Strict JSON of limited depth. Raises ValueError."""
    document = parse_json(text, nesting_max=NESTING_MAX, parse_constant=_refuse_number, parse_float=_finite)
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


def _finite(text: str) -> float:
    return number if math.isfinite(number := float(text)) else _refuse_number(text)


def _refuse_number(text: str) -> NoReturn:
    raise ValueError(f"{text[:20]} is not a finite number")
