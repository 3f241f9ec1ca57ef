"""Functions of arrays."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import ANY, BOOLEAN, DOUBLE, LONG, STRING, Function
from corral.timeline.expressions.multi_value import is_multi_value
from corral.timeline.expressions.scope import MISSING, Value, ValueType
from corral.timeline.expressions.values import ARRAYS, as_long, as_string, cast, common_type, plain

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


def _array(arguments: Arguments) -> Value:
    values = [plain(each) for each in arguments.all()]
    kind = common_type([each.type for each in values if each != MISSING] or [STRING])
    array = next(array for array, element in ARRAYS.items() if element is (kind if kind in {LONG, DOUBLE} else STRING))
    return Value(f"[{', '.join(cast(each, ARRAYS[array]).sql for each in values)}]", array)


def _array_of(arguments: Arguments, index: int = 0) -> Value:
    value = plain(arguments[index])
    if value.type in ARRAYS:
        return value
    target = next((array for array, element in ARRAYS.items() if element is value.type), ValueType.STRINGS)
    return cast(value, target)


def _with_element(template: str, kind: ValueType | None = None) -> Function:
    """A function of an array, ``{0}``, and of something that can be in it, ``{1}``. By default, it makes an array."""

    def apply(arguments: Arguments) -> Value:
        array = _array_of(arguments)
        element = cast(plain(arguments[1]), ARRAYS[array.type])
        return Value(template.format(array.sql, element.sql), kind or array.type)

    return apply, 2, 2


def _with_array(template: str, kind: ValueType | None = None) -> Function:
    def apply(arguments: Arguments) -> Value:
        array = _array_of(arguments)
        other = cast(_array_of(arguments, 1), array.type)
        return Value(template.format(array.sql, other.sql), kind or array.type)

    return apply, 2, 2


def _array_prepend(arguments: Arguments) -> Value:
    array = _array_of(arguments, 1)
    element = cast(plain(arguments[0]), ARRAYS[array.type])
    return Value(f"(CASE WHEN {array.sql} IS NOT NULL THEN list_prepend({element.sql}, {array.sql}) END)", array.type)


def _array_contains(arguments: Arguments) -> Value:
    is_array = arguments[1].type in ARRAYS or is_multi_value(arguments[1].sql)
    apply = (
        _with_array(f"(CASE WHEN {{0}} IS NOT NULL THEN len({_MATCHES}) = len({{1}}) END)", BOOLEAN)[0]
        if is_array
        else _CONTAINS[0]
    )
    return apply(arguments)


# Unlike DuckDB's list_contains, list_position finds null, as Druid does.
_MATCHES: Final = "list_filter({1}, lambda wanted: list_position({0}, wanted) IS NOT NULL)"
_CONTAINS: Final = _with_element("(CASE WHEN {0} IS NOT NULL THEN list_position({0}, {1}) IS NOT NULL END)", BOOLEAN)


def _element(first: int) -> Function:
    def apply(arguments: Arguments) -> Value:
        array = _array_of(arguments)
        index = as_long(arguments[1])
        # DuckDB counts negative positions from the end.
        place = f"{index} + {1 - first}"
        return Value(f"(CASE WHEN {place} > 0 THEN list_extract({array.sql}, {place}) END)", ARRAYS[array.type])

    return apply, 2, 2


def _array_slice(arguments: Arguments) -> Value:
    array = _array_of(arguments)
    start = as_long(arguments[1])
    end = as_long(arguments[2]) if len(arguments) > 2 else f"len({array.sql})"
    is_inside = f"{start} >= 0 AND {start} <= len({array.sql}) AND {start} <= {end}"
    return Value(f"(CASE WHEN {is_inside} THEN {array.sql}[{start} + 1 : {end}] END)", array.type)


def _array_length(arguments: Arguments) -> Value:
    return Value(f"len({_array_of(arguments).sql})", LONG)


def _string_to_array(arguments: Arguments) -> Value:
    """Splits at a regular expression, as Java does: without empty texts at the end."""
    text, pattern = as_string(arguments[0]), as_string(arguments[1])
    shorter = f"regexp_replace({text}, '(?:' || {pattern} || ')+$', '')"
    return Value(f"string_split_regex({shorter}, {pattern})", ValueType.STRINGS)


def _array_set_add_all(arguments: Arguments) -> Value:
    array = _with_array("list_concat({0}, {1})")[0](arguments)
    return Value(f"list_sort(list_distinct({array.sql}))", array.type)


def _array_to_string(arguments: Arguments) -> Value:
    array = _array_of(arguments).sql
    # Druid writes a null element as the word, unless it is the only one.
    texts = f"list_transform({array}, lambda element: coalesce(CAST(element AS VARCHAR), 'null'))"
    joined = f"coalesce(array_to_string({texts}, {as_string(arguments[1])}), '')"
    return Value(f"(CASE WHEN len({array}) <> 1 OR ({array})[1] IS NOT NULL THEN {joined} END)", STRING)


ARRAY_FUNCTIONS: Final[dict[str, Function]] = {
    "array": (_array, 0, ANY),
    "array_length": (_array_length, 1, 1),
    "array_offset": _element(0),
    "array_ordinal": _element(1),
    "array_contains": (_array_contains, 2, 2),
    "array_overlap": _with_array(f"(CASE WHEN {{0}} IS NOT NULL THEN len({_MATCHES}) > 0 END)", BOOLEAN),
    "array_offset_of": _with_element("(nullif(list_position({0}, {1}), 0) - 1)", LONG),
    "array_ordinal_of": _with_element("nullif(list_position({0}, {1}), 0)", LONG),
    "array_append": _with_element("(CASE WHEN {0} IS NOT NULL THEN list_append({0}, {1}) END)"),
    "array_prepend": (_array_prepend, 2, 2),
    "array_concat": _with_array("(CASE WHEN {0} IS NOT NULL THEN list_concat({0}, {1}) END)"),
    "array_slice": (_array_slice, 2, 3),
    "array_to_string": (_array_to_string, 2, 2),
    "array_set_add": (_array_set_add_all, 2, 2),
    "array_set_add_all": (_array_set_add_all, 2, 2),
    "string_to_array": (_string_to_array, 2, 2),
}
