"""Functions of JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import DOUBLE, LONG, STRING, Function, of_texts
from corral.timeline.expressions.scope import Value, ValueType
from corral.timeline.expressions.values import as_string, cast, plain

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


def _json_value(arguments: Arguments) -> Value:
    path = arguments.constant(1)
    if not isinstance(path, str) or not path.startswith("$"):
        raise arguments.error(f"{path!r} is not a path such as $.user.name")
    source, step = f"TRY_CAST({as_string(arguments[0])} AS JSON)", arguments.scope.bind(path)
    is_single = f"json_type({source}, {step}) NOT IN ('OBJECT', 'ARRAY')"
    text = f"(CASE WHEN {is_single} THEN json_extract_string({source}, {step}) END)"
    kind = str(arguments.constant(2, STRING)).upper()
    if kind not in {LONG, DOUBLE, STRING}:
        raise arguments.error(f"{kind!r} is not one of the types LONG, DOUBLE, STRING")
    return cast(Value(text, STRING), ValueType(kind))


def _json_query(arguments: Arguments) -> Value:
    path = arguments.scope.bind(arguments.constant(1, "$"))
    return Value(f"json_extract(TRY_CAST({as_string(arguments[0])} AS JSON), {path})", ValueType.JSON)


def _json_keys(arguments: Arguments) -> Value:
    path = arguments.scope.bind(arguments.constant(1, "$"))
    return Value(f"json_keys(TRY_CAST({as_string(arguments[0])} AS JSON), {path})", ValueType.STRINGS)


def _to_json(arguments: Arguments) -> Value:
    value = arguments[0]
    is_json = value.type is ValueType.JSON
    return Value(as_string(value) if is_json else f"CAST(to_json({plain(value).sql}) AS VARCHAR)", STRING)


DOCUMENTS: Final[dict[str, Function]] = {
    "json_value": (_json_value, 2, 3),
    "json_query": (_json_query, 2, 2),
    "parse_json": of_texts("CAST({0} AS JSON)", 1, ValueType.JSON),
    "try_parse_json": of_texts("TRY_CAST({0} AS JSON)", 1, ValueType.JSON),
    "to_json_string": (_to_json, 1, 1),
    "json_keys": (_json_keys, 2, 2),
}
