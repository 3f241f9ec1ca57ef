"""The scalar functions and casts of DuckDB for which Spark SQL has an exact equivalent. All others are refused.

A key is the name and the types of the arguments. Spark runs in ANSI mode, so integers overflow with an error.
"""

from __future__ import annotations

from typing import Final

from corral.timeline.spark.values import TYPES, from_micros, micros, refuse_value, string

_INTEGERS: Final = ("TINYINT", "INTEGER", "BIGINT")
_FLOATS: Final = ("FLOAT", "DOUBLE")
_TIMES: Final = ("TIMESTAMP", "DATE")

# Spark's own floor and ceil return a BIGINT.
_FLOOR: Final = "CASE WHEN rint({0}) > {0} THEN rint({0}) - 1 ELSE rint({0}) END"
_CEIL: Final = f"-({_FLOOR.format('(-{0})')})"


def _only_if(condition: str, template: str, what: str) -> str:
    return f"CASE WHEN NOT ({condition}) THEN {refuse_value(what)} ELSE {template} END"


def _change_case(function: str, letters: str, replacements: str) -> str:
    """DuckDB maps each letter to one letter. Java expands some, and looks at the context of a sigma."""
    changed = f"{function}(translate({{0}}, {string(letters)}, {string(replacements)}))"
    return _only_if(f"length({changed}) = length({{0}})", changed, f"{function} of a ligature")


def _logarithm(function: str) -> str:
    return _only_if("{0} > 0", f"{function}({{0}})", f"{function} of a number that is not positive")


_PARTS: Final = {
    **{part: f"{part}({{0}})" for part in ("second", "minute", "hour", "day", "dayofyear", "month", "quarter", "year")},
    "microsecond": f"pmod({micros('{0}')}, 60000000)",
    "millisecond": f"pmod({micros('{0}')}, 60000000) div 1000",
    "isodow": "weekday({0}) + 1",
    "week": "weekofyear({0})",
    "isoyear": "extract(YEAROFWEEK FROM {0})",
    "epoch_ms": f"{micros('{0}')} div 1000",
}
_LIKE: Final = f"{{0}} LIKE replace({{1}}, {string(chr(92))}, {string(chr(92) * 2)})"
"""DuckDB's LIKE has no escape character unless one is named."""
_OF_TWO_STRINGS: Final = {
    "||": "concat({0}, {1})",
    "~~": _LIKE,
    "!~~": f"NOT ({_LIKE})",
    "prefix": "startswith({0}, {1})",
    "starts_with": "startswith({0}, {1})",
    "suffix": "endswith({0}, {1})",
    "contains": "contains({0}, {1})",
    "strpos": "instr({0}, {1})",
    "trim": "trim(BOTH {1} FROM {0})",
    "ltrim": "trim(LEADING {1} FROM {0})",
    "rtrim": "trim(TRAILING {1} FROM {0})",
}

FUNCTIONS: Final[dict[tuple[str, ...], str]] = {
    **{(sign, kind, kind): f"{{0}} {sign} {{1}}" for sign in "+-*" for kind in (*_INTEGERS, *_FLOATS)},
    **{("-", kind): "-{0}" for kind in (*_INTEGERS, *_FLOATS)},
    **{("abs", kind): "abs({0})" for kind in (*_INTEGERS, *_FLOATS)},
    **{("//", kind, kind): "{0} div {1}" for kind in _INTEGERS},
    **{("%", kind, kind): "{0} % {1}" for kind in _INTEGERS},
    # Spark refuses to divide by zero. The power is infinity with the sign of the zero.
    **{("/", kind, kind): "CASE WHEN {1} = 0 THEN {0} * pow({1}, -1) ELSE {0} / {1} END" for kind in _FLOATS},
    **{("%", kind, kind): "CASE WHEN {1} = 0 THEN {0} * double('NaN') ELSE {0} % {1} END" for kind in _FLOATS},
    **{("floor", kind): _FLOOR for kind in _FLOATS},
    **{("ceil", kind): _CEIL for kind in _FLOATS},
    **{("trunc", kind): f"CASE WHEN {{0}} < 0 THEN {_CEIL} ELSE {_FLOOR} END" for kind in _FLOATS},
    ("trunc", "DECIMAL(38,6)"): "CASE WHEN {0} < 0 THEN ceil({0}) ELSE floor({0}) END",
    ("sqrt", "DOUBLE"): _only_if("{0} >= 0", "sqrt({0})", "sqrt of a negative number"),
    ("exp", "DOUBLE"): "exp({0})",
    ("ln", "DOUBLE"): _logarithm("ln"),
    ("log10", "DOUBLE"): _logarithm("log10"),
    # C and Java disagree about the powers of 1 that are not finite.
    ("pow", "DOUBLE", "DOUBLE"): (
        "CASE WHEN {0} = 1 AND {1} IS NOT NULL OR {0} = -1 AND abs({1}) = double('inf') THEN 1D ELSE pow({0}, {1}) END"
    ),
    **{("isnan", kind): "CASE WHEN {0} IS NOT NULL THEN isnan({0}) END" for kind in _FLOATS},
    **{("isfinite", kind): "abs({0}) < double('inf')" for kind in _FLOATS},
    ("&", "BIGINT", "BIGINT"): "{0} & {1}",
    ("|", "BIGINT", "BIGINT"): "{0} | {1}",
    ("xor", "BIGINT", "BIGINT"): "{0} ^ {1}",
    ("~", "BIGINT"): "~{0}",
    **{(name, "VARCHAR", "VARCHAR"): template for name, template in _OF_TWO_STRINGS.items()},
    ("length", "VARCHAR"): "length({0})",
    ("upper", "VARCHAR"): _change_case("upper", "ß", "ẞ"),
    ("lower", "VARCHAR"): _change_case("lower", "İΣ", "i\N{GREEK SMALL LETTER SIGMA}"),
    ("replace", "VARCHAR", "VARCHAR", "VARCHAR"): "replace({0}, {1}, {2})",
    ("substring", "VARCHAR", "BIGINT"): _only_if(
        "{1} > 0", "substring({0}, CAST({1} AS INT))", "substring from before the first character"
    ),
    ("substring", "VARCHAR", "BIGINT", "BIGINT"): _only_if(
        "{1} > 0 AND {2} >= 0",
        "substring({0}, CAST({1} AS INT), CAST({2} AS INT))",
        "substring from before the first character or with a negative length",
    ),
    **{
        (side, "VARCHAR", "BIGINT"): (
            f"CASE WHEN {{1}} IS NOT NULL THEN "
            f"{side}({{0}}, CAST(IF({{1}} < 0, length({{0}}) + {{1}}, least({{1}}, length({{0}}))) AS INT)) END"
        )
        for side in ("left", "right")
    },
    **{(side, "VARCHAR", "INTEGER", "VARCHAR"): f"{side}({{0}}, {{1}}, {{2}})" for side in ("lpad", "rpad")},
    **{(part, kind): template for part, template in _PARTS.items() for kind in _TIMES},
    ("make_timestamp", "BIGINT"): from_micros("{0}"),
    ("error", "VARCHAR"): "raise_error({0})",
}


def _parse_number(pattern: str, kind: str) -> str:
    """Each engine accepts some unusual notations, such as ``1_000`` or ``1d``. Text that might be one is refused."""
    doubtful = r"(?is)^\s*[+-]*(inf(inity)?|nan(\(.*)?|[\s_.]*[0-9][0-9\s_.]*(e[0-9\s_.+-]*)?)\s*\z"
    return (
        f"CASE WHEN {{0}} RLIKE {string(pattern)} THEN CAST({{0}} AS {kind}) "
        f"WHEN {{0}} RLIKE {string(doubtful)} THEN {refuse_value('a string with a number in an unusual notation')} END"
    )


_EXACT: Final = [
    *((source, target) for source in ("BOOLEAN", *_INTEGERS) for target in (*_INTEGERS, "HUGEINT", *_FLOATS)),
    *((source, "VARCHAR") for source in ("BOOLEAN", *_INTEGERS, "HUGEINT")),
    *((source, "BIGINT") for source in ("HUGEINT", "DECIMAL(38,0)")),
    *(("NULL", target) for target in TYPES),
    ("HUGEINT", "DOUBLE"),
    ("FLOAT", "DOUBLE"),
    ("TIMESTAMP", "DATE"),
    ("DATE", "TIMESTAMP"),
]
_IS_BIGINT: Final = "{0} >= -9223372036854775808D AND {0} < 9223372036854775808D"

CASTS: Final[dict[tuple[str, str], str]] = {
    **{pair: f"CAST({{0}} AS {TYPES[pair[1]]})" for pair in _EXACT},
    **{
        (kind, "BIGINT"): _only_if(_IS_BIGINT, "CAST(rint({0}) AS BIGINT)", "a number beyond the range of BIGINT")
        for kind in _FLOATS
    },
}
TRY_CASTS: Final[dict[tuple[str, str], str]] = {
    **{pair: f"try_cast({{0}} AS {TYPES[pair[1]]})" for pair in _EXACT},
    **{(kind, "BIGINT"): f"CASE WHEN {_IS_BIGINT} THEN CAST(rint({{0}}) AS BIGINT) END" for kind in _FLOATS},
    ("VARCHAR", "DOUBLE"): _parse_number(r"^[+-]?[0-9]{1,99}(\.[0-9]+)?([eE][+-]?[0-9]{1,2})?\z", "DOUBLE"),
    ("VARCHAR", "DECIMAL(38,6)"): _parse_number(r"^[+-]?[0-9]{1,32}(\.[0-9]{1,6})?\z", "DECIMAL(38,6)"),
}
