"""Values of rows as parts of SQL statements. Every value arrives exactly as it was."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.json_documents import MARK, Number, TypedJson, parse_json
from corral.mysql.binlog.tables import Kind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

_MAY_BE_INEXACT: Final = re.compile(r"\.\d+0\b|[\d.]{16}")
"""Digits in JSON that a DOUBLE may not keep: zeros at the end, or more than 15."""


def literal_writer(kind: Kind, charset: str | None) -> Callable[[Any], bytes]:
    """The function that writes values of a kind; strings in ``charset``, or bytes if it is None. None becomes NULL."""
    if kind is Kind.STRING:
        # The old name is the one that all servers know.
        name = b"_" + (charset or "binary").replace("utf8mb3", "utf8").encode()

        def write_string(value: bytes | None) -> bytes:
            if value is None:
                return b"NULL"
            return name + b"'" + escaped(value) + b"'"

        return write_string
    return _WRITERS[kind]


def column_literals(kind: Kind, write: Callable[[Any], bytes], values: Sequence[Any]) -> tuple[bytes, Iterable[Any]]:
    """A format for ``%`` and its argument for each value of an INSERT. That is faster than ``write`` for each."""
    if kind is Kind.DECIMAL or (not all(values) and None in values):
        return b"%s", map(write, values)
    if _WRITERS.get(kind) is _integer:
        return b"%d", values
    if _WRITERS.get(kind) is _text:
        return b"'%s'", map(str.encode, values)
    if kind is Kind.STRING and len(escaped(joined := b"".join(values))) == len(joined):
        # That is the character set of the session, and a server reads a literal faster without its name.
        return write(b"%s").removeprefix(b"_utf8mb4"), values
    return b"%s", map(write, values)


def escaped(value: bytes) -> bytes:
    """Bytes between quotes. Needs a session without NO_BACKSLASH_ESCAPES whose character set is utf8mb4, in which these
    signs are never a part of others."""
    return value.replace(b"\\", b"\\\\").replace(b"'", b"\\'").replace(b"\0", b"\\0")


def _integer(value: int | None) -> bytes:
    return b"NULL" if value is None else b"%d" % value


def _float(value: float | None) -> bytes:
    if value is None:
        return b"NULL"
    text = repr(value)
    # Without an exponent the server reads a DECIMAL, and rounds it once more.
    return (text if "e" in text else f"{text}e0").encode()


def _decimal(value: Any) -> bytes:
    return b"NULL" if value is None else f"{value:f}".encode()


def _text(value: str | None) -> bytes:
    return b"NULL" if value is None else b"'" + value.encode() + b"'"


def _json(value: str | None) -> bytes:
    return b"NULL" if value is None else b"_utf8mb4'" + escaped(value.encode()) + b"'"


def json_expression(value: str | None) -> bytes:
    """A value for a JSON column of MySQL. Its parser reads every fraction as a DOUBLE, and not always the nearest."""
    if value is None or not (isinstance(value, TypedJson) or _MAY_BE_INEXACT.search(value)):
        return _json(value)
    document = parse_json(value)
    if isinstance(document, Number) or (isinstance(document, str) and document.startswith(MARK)):
        return b"CAST(" + _json_member(document) + b" AS JSON)"
    return _json_member(document) if isinstance(document, list | dict) else _json(value)


def _json_member(value: Any) -> bytes:
    if isinstance(value, Number):
        # SQL reads a fraction without an exponent as a DECIMAL.
        is_double = "e" not in value.lower() and repr(float(value)) == value
        return value.encode() + (b"e0" if is_double else b"")
    if isinstance(value, str) and value.startswith(MARK):
        type_, _, text = value[1:].partition(" ")
        if type_ == "TIME" and abs(int(text.partition(":")[0])) >= 24:
            # MySQL changes the hours of such a value each time that it stores one in JSON.
            return _json(text)
        sizes = {"DATE": "", "DECIMAL": f"(65, {len(text.partition('.')[2])})"}
        return f"CAST('{text}' AS {type_}{sizes.get(type_, '(6)')})".encode()
    if isinstance(value, str):
        return _json(value)
    if isinstance(value, list):
        return b"JSON_ARRAY(" + b", ".join(map(_json_member, value)) + b")"
    if isinstance(value, dict):
        return b"JSON_OBJECT(" + b", ".join(_json_member(each) for pair in value.items() for each in pair) + b")"
    return b"CAST('" + json.dumps(value).encode() + b"' AS JSON)"


def _bytes(value: bytes | None) -> bytes:
    return b"NULL" if value is None else b"_binary'" + escaped(value) + b"'"


_WRITERS: Final[dict[Kind, Callable[[Any], bytes]]] = {
    **dict.fromkeys((Kind.INTEGER, Kind.BITS, Kind.YEAR, Kind.ENUM, Kind.SET), _integer),
    **dict.fromkeys((Kind.FLOAT, Kind.DOUBLE), _float),
    **dict.fromkeys((Kind.DATE, Kind.TIME, Kind.DATETIME, Kind.TIMESTAMP), _text),
    **dict.fromkeys((Kind.GEOMETRY, Kind.VECTOR), _bytes),
    Kind.DECIMAL: _decimal,
    Kind.JSON: _json,
}
