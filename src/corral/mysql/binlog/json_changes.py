"""Updates of a part of a JSON value (``binlog_row_value_options=PARTIAL_JSON``)."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from corral.mysql.binlog.fields import Fields
from corral.mysql.binlog.json_values import json_text
from corral.mysql.errors import CorruptEventError

_REPLACE, _INSERT, _REMOVE = 0, 1, 2
_STEP: Final = re.compile(r'\.("(?:[^"\\]|\\.)*"|[^.\[]+)|\[(\d+)\]')


class _Decimal(str):
    """A number with a point or an exponent, as it is written. A float would lose digits."""

    __slots__ = ()


def changed_json(before: str, data: bytes) -> str:
    """A JSON value after the changes that an event has for it. Raises CorruptEventError."""
    # The value is the only member, so that it can be replaced like all others.
    root = [_parsed(before)]
    fields = Fields(data)
    while fields.left:
        operation = fields.byte()
        path = fields.take(fields.length()).decode()
        value = None if operation == _REMOVE else _parsed(json_text(fields.take(fields.length())))
        *parents, last = [0, *_steps(path)]
        try:
            node: Any = root
            for step in parents:
                node = node[step]
            if operation == _REMOVE:
                del node[last]
            elif operation == _INSERT and isinstance(node, list):
                node.insert(last, value)
            else:
                node[last] = value
        except (LookupError, TypeError) as error:
            raise CorruptEventError(f"a change of {path} does not fit the JSON value before it") from error
    parts: list[str] = []
    _write(root[0], parts)
    return "".join(parts)


def _steps(path: str) -> list[Any]:
    """The keys and indexes of ``$.a[2]."b c"``."""
    steps: list[Any] = []
    at = 1
    while at < len(path):
        match = _STEP.match(path, at)
        if match is None:
            raise CorruptEventError(f"{path} is not a path in a JSON value")
        key, index = match.groups()
        steps.append(int(index) if key is None else json.loads(key) if key.startswith('"') else key)
        at = match.end()
    return steps


def _parsed(text: str) -> Any:
    return json.loads(text, parse_float=_Decimal)


def _write(value: Any, parts: list[str]) -> None:
    if isinstance(value, _Decimal):
        parts.append(value)
    elif isinstance(value, list):
        for index, each in enumerate(value):
            parts.append(", " if index else "[")
            _write(each, parts)
        parts.append("]" if value else "[]")
    elif isinstance(value, dict):
        for index, (key, each) in enumerate(value.items()):
            parts.append(f"{', ' if index else '{'}{json.dumps(key, ensure_ascii=False)}: ")
            _write(each, parts)
        parts.append("}" if value else "{}")
    else:
        parts.append(json.dumps(value, ensure_ascii=False))
