"""Functions of IPv4 addresses."""

from __future__ import annotations

from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final

from corral.timeline.expressions.functions.signature import BOOLEAN, LONG, STRING, Function
from corral.timeline.expressions.scope import Value
from corral.timeline.expressions.values import as_long

if TYPE_CHECKING:
    from corral.timeline.expressions.language import Arguments


_IS_ADDRESS: Final = "regexp_full_match({0}, '((25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])(\\.|$)){{4}}')"


def _address(value: Value) -> str:
    """SQL for an IPv4 address as a number, from a text or a number. Anything else is null."""
    if value.type is not STRING:
        number = as_long(value)
        return f"(CASE WHEN {number} BETWEEN 0 AND 4294967295 THEN {number} END)"
    parts = f"list_transform(string_split({value.sql}, '.'), lambda part: CAST(part AS BIGINT))"
    number = f"list_reduce({parts}, lambda sum, part: sum * 256 + part)"
    return f"(CASE WHEN {_IS_ADDRESS.format(value.sql)} THEN {number} END)"


def _ipv4_match(arguments: Arguments) -> Value:
    subnet = arguments.constant(1)
    try:
        network = IPv4Network(str(subnet), strict=False)
    except ValueError:
        raise arguments.error(f"{subnet!r} is not a subnet such as 192.168.0.0/16") from None
    first, last = int(network.network_address), int(network.broadcast_address)
    return Value(f"coalesce({_address(arguments[0])} BETWEEN {first} AND {last}, FALSE)", BOOLEAN)


def _ipv4_stringify(arguments: Arguments) -> Value:
    number = _address(arguments[0])
    parts = " || '.' || ".join(f"CAST(({number} >> {shift}) & 255 AS VARCHAR)" for shift in (24, 16, 8, 0))
    return Value(f"({parts})", STRING)


ADDRESSES: Final[dict[str, Function]] = {
    "ipv4_match": (_ipv4_match, 2, 2),
    "ipv4_parse": (lambda arguments: Value(_address(arguments[0]), LONG), 1, 1),
    "ipv4_stringify": (_ipv4_stringify, 1, 1),
}
