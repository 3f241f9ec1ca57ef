"""Formats results like zkCli, and as objects for ``--json``."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, Final

from corral.client import NULL
from corral.jute.primitives import hex64
from corral.subtrees.preview import java_time

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.client import Acl, Stat

_ROW: Final = 16
_RULE: Final = f"+--------+{'-' * 49}+----------------+"
_CSV: Final = str.maketrans({"\0": "%00", "\n": "%0A", "\r": "%0D", ",": "%2C", "}": "%7D", "%": "%25"})


def stat_lines(stat: Stat) -> list[str]:
    """The eleven lines of a znode's metadata."""
    return [
        f"cZxid = {hex64(stat.czxid)}",
        f"ctime = {java_time(stat.ctime)}",
        f"mZxid = {hex64(stat.mzxid)}",
        f"mtime = {java_time(stat.mtime)}",
        f"pZxid = {hex64(stat.pzxid)}",
        f"cversion = {stat.cversion}",
        f"dataVersion = {stat.version}",
        f"aclVersion = {stat.aversion}",
        f"ephemeralOwner = {hex64(stat.ephemeral_owner)}",
        f"dataLength = {stat.data_length}",
        f"numChildren = {stat.num_children}",
    ]


def stat_object(stat: Stat) -> dict[str, Any]:
    """The metadata as numbers, with times in ms since 1970, and the kind of the znode as a word."""
    return {**stat._asdict(), "kind": stat.kind.name.lower()}


def shown_data(data: bytes) -> str:
    """Data as text. Bytes that are not UTF-8 are replaced."""
    return "null" if data is NULL else data.decode("utf-8", "replace")


def raw_bytes(text: str) -> bytes:
    """The bytes that were typed, even if they are not text."""
    return text.encode("utf-8", "surrogateescape")


def data_object(data: bytes) -> dict[str, Any]:
    """``data`` as text if it is UTF-8, and None for a znode without data; otherwise ``data_base64``."""
    if data is NULL:
        return {"data": None}
    try:
        return {"data": data.decode("utf-8")}
    except UnicodeDecodeError:
        return {"data_base64": base64.b64encode(data).decode("ascii")}


def hex_dump(data: bytes) -> list[str]:
    """Data as a table of bytes and characters. Empty without data."""
    if not data:
        return []
    rows = [data[start : start + _ROW] for start in range(0, len(data), _ROW)]
    return [
        f"         +{'-' * 49}+",
        f"         |{''.join(f'  {column:x}' for column in range(_ROW))} |",
        _RULE,
        *(
            f"|{number * _ROW:08x}| {row.hex(' '):<{3 * _ROW - 1}} |{_printable(row):<{_ROW}}|"
            for number, row in enumerate(rows)
        ),
        _RULE,
    ]


def acl_lines(acl: Iterable[Acl]) -> list[str]:
    """Two lines for each entry."""
    return [
        line
        for entry in acl
        for line in (f"'{entry.scheme.translate(_CSV)},'{entry.id.translate(_CSV)}", f": {entry.permissions}")
    ]


def bracketed(items: Iterable[str]) -> str:
    """A list in one line."""
    return f"[{', '.join(items)}]"


def _printable(row: bytes) -> str:
    return "".join(chr(byte) if 0x20 <= byte < 0x7F else "." for byte in row)
