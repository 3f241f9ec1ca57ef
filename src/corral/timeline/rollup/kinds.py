"""The kind of a field's value in one record. As in Druid, it decides what an expression does for that record."""

from __future__ import annotations

import enum
from typing import Final

from corral.timeline.columns import split_values
from corral.timeline.expressions.scope import MISSING, Value, ValueType


class Kind(enum.StrEnum):
    """One letter each, so that the kinds of several fields form a short text."""

    NULL = "-"
    LONG = "L"
    DOUBLE = "D"
    STRING = "S"
    BOOLEAN = "B"
    LONG_TEXT = "I"
    """An integer in a format that has only text for it, such as CSV."""
    DOUBLE_TEXT = "F"
    OBJECT = "O"
    LONGS = "l"
    DOUBLES = "d"
    STRINGS = "s"


ARRAY_KINDS: Final = (Kind.LONGS, Kind.DOUBLES, Kind.STRINGS)
KIND_OF_TYPE: Final = {
    ValueType.LONG: Kind.LONG,
    ValueType.DOUBLE: Kind.DOUBLE,
    ValueType.STRING: Kind.STRING,
    ValueType.JSON: Kind.OBJECT,
    ValueType.LONGS: Kind.LONGS,
    ValueType.DOUBLES: Kind.DOUBLES,
    ValueType.STRINGS: Kind.STRINGS,
}
_MINUS: Final = "\N{MINUS SIGN}"
"""Spreadsheets write it, and so do the number formats of several languages."""
_INTEGER: Final = f"[-{_MINUS}]?(0|[1-9][0-9]*)"
"""With a leading zero it is a code, not a number."""
_NUMBER: Final = rf"{_INTEGER}(\.[0-9]+)?([eE][+-]?[0-9]+)?"


# Bypassed by C
def with_ascii_sign(text: str) -> str:
    """SQL for the text of a number as a cast needs it."""
    return f"CASE WHEN starts_with({text}, '{_MINUS}') THEN replace({text}, '{_MINUS}', '-') ELSE {text} END"


# Bypassed by C
def kind_of(text: str, json_type: str, *, has_numbers_as_text: bool) -> str:
    """SQL for the kind of a value, from its text and the result of DuckDB's ``json_type``."""
    fits = f"TRY_CAST({with_ascii_sign(text)} AS BIGINT) IS NOT NULL"
    of_string = f"'{Kind.STRING}'"
    if has_numbers_as_text:
        of_string = (
            f"CASE WHEN NOT regexp_full_match({text}, '{_NUMBER}') THEN {of_string} "
            f"WHEN regexp_full_match({text}, '{_INTEGER}') AND {fits} THEN '{Kind.LONG_TEXT}' "
            f"ELSE '{Kind.DOUBLE_TEXT}' END"
        )
    of_array = (
        rf"CASE WHEN regexp_full_match({text}, '\[(({_INTEGER}|null),?)*\]') "
        f"AND TRY(CAST(CAST({text} AS JSON) AS BIGINT[])) IS NOT NULL THEN '{Kind.LONGS}' "
        rf"WHEN regexp_full_match({text}, '\[(({_NUMBER}|null),?)*\]') THEN '{Kind.DOUBLES}' ELSE '{Kind.STRINGS}' END"
    )
    return (
        f"CASE WHEN {text} IS NULL THEN '{Kind.NULL}' WHEN {json_type} IS NULL THEN '{Kind.STRING}' "
        f"ELSE CASE {json_type} WHEN 'VARCHAR' THEN {of_string} "
        f"WHEN 'BIGINT' THEN '{Kind.LONG}' WHEN 'DOUBLE' THEN '{Kind.DOUBLE}' "
        f"WHEN 'UBIGINT' THEN CASE WHEN {fits} THEN '{Kind.LONG}' ELSE '{Kind.DOUBLE}' END "
        f"WHEN 'BOOLEAN' THEN '{Kind.BOOLEAN}' WHEN 'OBJECT' THEN '{Kind.OBJECT}' WHEN 'ARRAY' THEN {of_array} "
        f"ELSE '{Kind.STRING}' END END"
    )


def kind_of_text(text: str) -> str:
    """SQL for the kind of a value that is only used as text."""
    return f"CASE WHEN {text} IS NULL THEN '{Kind.NULL}' ELSE '{Kind.STRING}' END"


def is_array(kind: str) -> str:
    """SQL that tests the SQL of a kind."""
    return f"{kind} IN ({', '.join(repr(str(each)) for each in ARRAY_KINDS)})"


def value_of(text: str, kind: Kind) -> Value:
    """The value in an expression, for records in which the field has this kind."""
    number = with_ascii_sign(text) if kind in (Kind.LONG_TEXT, Kind.DOUBLE_TEXT) else text
    long, double = f"TRY_CAST({number} AS BIGINT)", f"TRY_CAST({number} AS DOUBLE)"
    return {
        Kind.NULL: MISSING,
        Kind.LONG: Value(long, ValueType.LONG),
        Kind.DOUBLE: Value(double, ValueType.DOUBLE),
        Kind.STRING: Value(text, ValueType.STRING),
        Kind.BOOLEAN: Value(f"CAST({text} = 'true' AS BIGINT)", ValueType.LONG, text),
        Kind.LONG_TEXT: Value(long, ValueType.LONG, text),
        Kind.DOUBLE_TEXT: Value(double, ValueType.DOUBLE, text),
        Kind.OBJECT: Value(text, ValueType.JSON),
        Kind.LONGS: Value(f"TRY_CAST({split_values(text)} AS BIGINT[])", ValueType.LONGS),
        Kind.DOUBLES: Value(f"TRY_CAST({split_values(text)} AS DOUBLE[])", ValueType.DOUBLES),
        Kind.STRINGS: Value(split_values(text), ValueType.STRINGS),
    }[kind]
