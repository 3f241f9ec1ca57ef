"""Druid's extraction functions: they change the values of a column before these are compared or grouped."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.granularity import parse_granularity
from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.periods import parse_zone
from corral.timeline.expressions.scope import Scope, Value, ValueType
from corral.timeline.expressions.texts import matches_search
from corral.timeline.expressions.time_parsing import parse_time
from corral.timeline.expressions.values import as_double, as_string, as_time

_Function = Callable[[str, dict[str, Any], Scope, str], str]

_ISO: Final = "%Y-%m-%dT%H:%M:%S.%gZ"


def extract(value: Value, function: object, scope: Scope, place: str) -> Value:
    """The value after an extraction function, given as Druid's JSON has it."""
    if not isinstance(function, dict):
        raise SpecificationError(place, f"{function!r} is not an extraction function: it must be an object with a type")
    kind = function.get("type")
    if kind == "cascade":
        for i, each in enumerate(function.get("extractionFns") or []):
            value = extract(value, each, scope, f"{place}.extractionFns[{i}]")
        return value
    if kind == "timeFormat":
        return _time_format(value, function, scope, place)
    translate = _FUNCTIONS.get(str(kind))
    if translate is None:
        raise SpecificationError(f"{place}.type", f"extraction functions of type {kind!r} are not supported")
    text = f"strftime({value.sql}, '{_ISO}')" if value.type is ValueType.TIME else as_string(value)
    return Value(translate(text, function, scope, place), ValueType.LONG if kind == "strlen" else ValueType.STRING)


def _time_format(value: Value, function: dict[str, Any], scope: Scope, place: str) -> Value:
    has_number = value.type in {ValueType.TIME, ValueType.LONG} or function.get("asMillis")
    time = as_time(value) if has_number else parse_time(as_string(value), None, None)
    if function.get("granularity") is not None:
        time = parse_granularity(function["granularity"], f"{place}.granularity").floor(time, scope)
    if function.get("locale") not in (None, "en", "en-US", "en-GB"):
        raise SpecificationError(f"{place}.locale", f"{function['locale']!r} is not supported, only English")
    pattern = function.get("format")
    if pattern is None:
        if function.get("asMillis"):
            return Value(f"CAST(epoch_ms({time}) AS VARCHAR)", ValueType.STRING)
        return Value(f"strftime({time}, '{_ISO}')", ValueType.STRING)
    zone = parse_zone(function.get("timeZone"), f"{place}.timeZone")
    if zone is not None:
        time = f"(({time} AT TIME ZONE 'UTC') AT TIME ZONE {scope.bind(zone.key)})"
    return Value(f"strftime({time}, {scope.bind(to_strftime(pattern, f'{place}.format'))})", ValueType.STRING)


def _substring(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    index = _whole(function.get("index"), f"{place}.index")
    length = "" if function.get("length") is None else f", {_whole(function['length'], f'{place}.length')}"
    return f"nullif(substring({text}, {index + 1}{length}), '')"


def _whole(value: object, place: str) -> int:
    if isinstance(value, int) and value >= 0:
        return value
    raise SpecificationError(place, f"{value!r} is not a whole number")


def _regex(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    pattern = scope.bind(str(function.get("expr")))
    group = _whole(function.get("index", 1), f"{place}.index")
    otherwise = text
    if function.get("replaceMissingValue"):
        otherwise = f"CAST({scope.bind(function.get('replaceMissingValueWith'))} AS VARCHAR)"
    extracted = f"regexp_extract({text}, {pattern}, {group})"
    return f"(CASE WHEN regexp_matches({text}, {pattern}) THEN {extracted} ELSE {otherwise} END)"


def _partial(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    return f"(CASE WHEN regexp_matches({text}, {scope.bind(str(function.get('expr')))}) THEN {text} END)"


def _search_query(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    return f"(CASE WHEN {matches_search(text, function.get('query'), scope, f'{place}.query')} THEN {text} END)"


def _time(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    read = to_strftime(function.get("timeFormat"), f"{place}.timeFormat")
    write = scope.bind(to_strftime(function.get("resultFormat"), f"{place}.resultFormat"))
    return f"coalesce(strftime({parse_time(text, read, None)}, {write}), {text})"


def _lookup(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    lookup = function.get("lookup")
    if not isinstance(lookup, dict) or lookup.get("type") != "map" or not isinstance(lookup.get("map"), dict):
        raise SpecificationError(f"{place}.lookup", "only lookups of type map, with their values, are supported")
    otherwise = text if function.get("retainMissingValue") else "NULL"
    if function.get("replaceMissingValueWith") is not None:
        otherwise = f"CAST({scope.bind(str(function['replaceMissingValueWith']))} AS VARCHAR)"
    keys = scope.bind([str(key) for key in lookup["map"]])
    results = scope.bind([None if value is None else str(value) for value in lookup["map"].values()])
    position = f"list_position(CAST({keys} AS VARCHAR[]), {text})"
    return (
        f"(CASE WHEN {position} > 0 THEN list_extract(CAST({results} AS VARCHAR[]), {position}) ELSE {otherwise} END)"
    )


_NULLS: Final = {"nullString": "coalesce({}, 'null')", "emptyString": "coalesce({}, '')", "returnNull": "{}"}


def _string_format(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    pattern = str(function.get("format"))
    if pattern.count("%") != 1 or "%s" not in pattern:
        raise SpecificationError(f"{place}.format", f"{pattern!r} is not supported: it must contain %s and no other %")
    before, after = pattern.split("%s")
    handling = str(function.get("nullHandling") or "nullString")
    if handling not in _NULLS:
        raise SpecificationError(f"{place}.nullHandling", f"{handling!r} is not one of {', '.join(_NULLS)}")
    return f"({scope.bind(before)} || {_NULLS[handling].format(text)} || {scope.bind(after)})"


def _bucket(text: str, function: dict[str, Any], scope: Scope, place: str) -> str:
    size, offset = (float(function.get(name) or default) for name, default in (("size", 1), ("offset", 0)))
    number = as_double(Value(text, ValueType.STRING))
    bucket = f"floor(({number} - {offset}) / {size}) * {size} + {offset}"
    return f"CAST({f'CAST({bucket} AS BIGINT)' if size.is_integer() and offset.is_integer() else bucket} AS VARCHAR)"


def _simple(template: str) -> _Function:
    def translate(text: str, _function: dict[str, Any], _scope: Scope, _place: str) -> str:
        return template.format(text)

    return translate


_FUNCTIONS: Final[dict[str, _Function]] = {
    "identity": _simple("{}"),
    "upper": _simple("upper({})"),
    "lower": _simple("lower({})"),
    "strlen": _simple("length({})"),
    "substring": _substring,
    "regex": _regex,
    "partial": _partial,
    "searchQuery": _search_query,
    "time": _time,
    "lookup": _lookup,
    "stringFormat": _string_format,
    "bucket": _bucket,
}
