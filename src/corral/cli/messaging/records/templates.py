"""The templates of ``corral topic consume --format``, with the placeholders of kcat and rpk."""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import click

if TYPE_CHECKING:
    from corral.kafka.records.batch import Record

_Field = Callable[[int, "Record"], bytes]

_ESCAPE: Final = re.compile(r"\\(x[0-9a-fA-F]{2}|[nrt0\\])")
_ESCAPED: Final = {"n": "\n", "r": "\r", "t": "\t", "0": "\0", "\\": "\\"}
_PLACEHOLDER: Final = re.compile(r"%([a-zA-Z]\{[a-z%][^}]*\}|.?)", re.DOTALL)
"""With rpk's modifiers, such as ``%d{go[15:04]}``, so that those which are not supported are refused."""
_CODINGS: Final[dict[str, Callable[[bytes], bytes]]] = {
    "{hex}": lambda data: data.hex().encode(),
    "{base64}": base64.b64encode,
}
PLACEHOLDERS: Final = (
    "%s or %v value, %k key, %h headers, %t topic, %p partition, %o offset, %T time in ms, %S and %K sizes of value and"
    " key, %v{hex}, %v{base64}, %% a percent sign"
)


def unescape(text: str) -> str:
    r"""Replace ``\n``, ``\r``, ``\t``, ``\0``, ``\\`` and ``\xNN``."""

    def replace(escape: re.Match[str]) -> str:
        return _ESCAPED.get(escape[1]) or bytes.fromhex(escape[1][1:]).decode(errors="surrogateescape")

    return _ESCAPE.sub(replace, text)


def compile_template(template: str, topic: str, null: bytes) -> _Field:
    """What formats a record of a partition. ``null`` stands for a null key or value. Raises click.BadParameter."""

    def size(data: bytes | None) -> int:
        return -1 if data is None else len(data)

    fields: dict[str, _Field] = {
        "s": lambda _, record: null if record.value is None else record.value,
        "k": lambda _, record: null if record.key is None else record.key,
        "h": lambda _, record: b",".join(
            name.encode(errors="surrogateescape") + b"=" + (null if value is None else value)
            for name, value in record.headers
        ),
        "t": _constant(topic.encode()),
        "p": lambda partition, _: b"%d" % partition,
        "o": lambda _, record: b"%d" % record.offset,
        "T": lambda _, record: b"%d" % record.timestamp,
        "S": lambda _, record: b"%d" % size(record.value),
        "K": lambda _, record: b"%d" % size(record.key),
        "R": lambda _, record: size(record.value).to_bytes(4, "big", signed=True),
        "%": _constant(b"%"),
    }
    fields |= {"v": fields["s"], "V": fields["S"], "d": fields["T"]}
    parts = []
    for index, text in enumerate(_PLACEHOLDER.split(template)):
        if index % 2 == 0:
            parts += [_constant(os.fsencode(unescape(text)))] if text else []
        elif text[:1] not in fields or (text[1:] and not (text[0] in "ksv" and text[1:] in _CODINGS)):
            raise click.BadParameter(f"%{text} is none of: {PLACEHOLDERS}", param_hint="--format")
        else:
            parts.append(_coded(fields[text[0]], _CODINGS[text[1:]]) if text[1:] else fields[text])
    return lambda partition, record: b"".join([part(partition, record) for part in parts])


def _constant(data: bytes) -> _Field:
    return lambda *_: data


def _coded(field: _Field, coding: Callable[[bytes], bytes]) -> _Field:
    return lambda partition, record: coding(field(partition, record))
