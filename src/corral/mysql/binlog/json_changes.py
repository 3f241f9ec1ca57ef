"""Updates of a part of a JSON value (``binlog_row_value_options=PARTIAL_JSON``)."""

from __future__ import annotations

import json
import re
from typing import Any, Final

from corral.mysql.binlog.fields import Fields
from corral.mysql.binlog.json_documents import parse_json, unmarked, write_json
from corral.mysql.binlog.json_values import json_text
from corral.mysql.errors import CorruptEventError

_REPLACE, _INSERT, _REMOVE = 0, 1, 2
_STEP: Final = re.compile(r'\.("(?:[^"\\]|\\.)*"|[^.\[]+)|\[(\d+)\]')


def changed_json(before: str, data: bytes) -> str:
    """A JSON value after the changes that an event has for it. Raises CorruptEventError."""
    # The value is the only member, so that it can be replaced like all others.
    root = [parse_json(before)]
    fields = Fields(data)
    while fields.left:
        operation = fields.byte()
        path = fields.take(fields.length()).decode()
        value = None if operation == _REMOVE else parse_json(json_text(fields.take(fields.length())))
        *parents, last = [0, *_steps(path)]
        try:
            node: Any = root
            for step in parents:
                node = node[step]
            if operation == _REMOVE:
                del node[last]
            elif operation == _INSERT and isinstance(node, list):
                node.insert(last, value)
            elif isinstance(node, dict) and last not in node:
                # The server keeps keys in this order, and a target that stores text finds rows by it.
                members = sorted([*node.items(), (last, value)], key=lambda each: (len(each[0].encode()), each[0]))
                node.clear()
                node.update(members)
            else:
                node[last] = value
        except (LookupError, TypeError) as error:
            raise CorruptEventError(f"a change of {path} does not fit the JSON value before it") from error
    return unmarked(write_json(root[0]))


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
