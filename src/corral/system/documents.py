"""Parses JSON, TOML and YAML from users, within limits on the depth and on the number of values.

A limit on the size is not enough: 60 MiB of ``[],`` become 1.3 GiB of lists, and 1 KiB of YAML aliases become any size.
So the limits are checked before the values are built.
"""

from __future__ import annotations

import json
import re
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

NESTING_MAX: Final = 200
"""Code that walks a document may use four of Python's 1,000 stack frames for each level."""
VALUES_MAX: Final = 1_000_000
SLOW_VALUES_MAX: Final = 200_000
"""For TOML and YAML, whose parsers are written in Python."""

# The closing quotes are optional, so that a string without an end is scanned only once.
_JSON_STRING: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_TOML_STRING_OR_COMMENT: Final = re.compile(
    r'''"""(?:[^"\\]++|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]++|\\.)*+"?|#[^\n]*+'''
    r"""|'''(?:[^']++|'(?!''))*+'{0,5}|'[^'\n]*+'?""",
    re.DOTALL,
)
_LONG_DOTTED_KEY: Final = re.compile(rf"(?:\.[^.=,\n\]}}]*+){{{NESTING_MAX}}}")
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")


class LimitError(ValueError):
    """A document is nested too deeply, or has too many values."""


class NestingError(LimitError):
    """A document is nested too deeply."""

    def __init__(self, nesting_max: int = NESTING_MAX) -> None:
        super().__init__(f"it is nested deeper than {nesting_max} levels")


def _too_many(values_max: int) -> LimitError:
    return LimitError(f"it has more than {values_max:,} values")


def check_json(text: str, *, nesting_max: int = NESTING_MAX, values_max: int = VALUES_MAX) -> None:
    """Raise LimitError if JSON text is above a limit. The text may be invalid or incomplete."""
    if len(text) > values_max or text.count("[") + text.count("{") > nesting_max:
        # A member of an object has two strings.
        bare, strings = _JSON_STRING.subn("", text, 2 * values_max + 1)
        if strings > 2 * values_max:
            raise _too_many(values_max)
        _check_punctuation(bare, ",[{", nesting_max, values_max)


def _check_punctuation(bare: str, value_marks: str, nesting_max: int, values_max: int) -> None:
    """Check text without its strings, in which one of ``value_marks`` comes before each value."""
    steps = bare.encode("ascii", "ignore").translate(_STEPS, _NOT_BRACKETS)
    # Text with more brackets than these has too many values, or a syntax error among the first ones.
    if max(accumulate(memoryview(steps[: 2 * values_max]).cast("b")), default=0) > nesting_max:
        raise NestingError(nesting_max)
    if sum(map(bare.count, value_marks)) > values_max:
        raise _too_many(values_max)


def parse_json(content: str | bytes, *, nesting_max: int = NESTING_MAX, **hooks: Any) -> Any:
    """The value of a JSON document. ``hooks`` are those of ``json.loads``. Raises ValueError, such as LimitError."""
    text = content if isinstance(content, str) else content.decode(json.detect_encoding(content), "surrogatepass")
    check_json(text, nesting_max=nesting_max)
    return json.loads(text, **hooks)


def parse_toml(text: str) -> dict[str, Any]:
    """The table of a TOML document. Raises ValueError, such as LimitError."""
    import tomllib

    bare = _TOML_STRING_OR_COMMENT.sub("", text)
    _check_punctuation(bare, ",[=.", NESTING_MAX, SLOW_VALUES_MAX)
    # The parser's memory grows with the square of a key's parts.
    if _LONG_DOTTED_KEY.search(bare):
        raise NestingError
    table = tomllib.loads(text)
    _check_tree(table, lambda node: node.values() if isinstance(node, dict) else node if isinstance(node, list) else ())
    return table


def parse_yaml(text: str) -> Any:
    """The value of a YAML document. An alias counts as all that it stands for. Raises ValueError, yaml.YAMLError."""
    import yaml

    class Loader(yaml.SafeLoader):
        depth = nodes = 0

        def compose_node(self, parent: yaml.Node | None, index: int) -> yaml.Node | None:
            self.nodes += 1
            if self.nodes > SLOW_VALUES_MAX:
                raise _too_many(SLOW_VALUES_MAX)
            if self.depth > NESTING_MAX:
                raise NestingError
            self.depth += 1
            node = super().compose_node(parent, index)
            self.depth -= 1
            return node

    def children(node: yaml.Node) -> Iterable[yaml.Node]:
        if isinstance(node, yaml.MappingNode):
            return (part for pair in node.value for part in pair)
        return node.value if isinstance(node, yaml.SequenceNode) else ()

    loader = Loader(text)
    root = loader.get_single_node()
    if root is None:
        return None
    _check_tree(root, children)
    return loader.construct_document(root)


def _check_tree(root: Any, children: Callable[[Any], Iterable[Any]]) -> None:
    """Check a parsed tree, level by level. A node counts each time that it is reached."""
    level, count = [root], 0
    for _ in range(NESTING_MAX + 1):
        below: list[Any] = []
        for node in level:
            below += children(node)
            if count + len(below) > SLOW_VALUES_MAX:
                raise _too_many(SLOW_VALUES_MAX)
        if not below:
            return
        level, count = below, count + len(below)
    raise NestingError
