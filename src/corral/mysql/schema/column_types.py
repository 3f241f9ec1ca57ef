"""Which values a column can have, and whether another type keeps them as change records show them."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.mysql.binlog.tables import BINARY, Kind

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.mysql.binlog.tables import Column
    from corral.mysql.schema.charsets import Charsets
    from corral.mysql.schema.statement_tokens import Token

_SYNONYMS: Final = {
    **dict.fromkeys(("BOOL", "BOOLEAN"), "TINYINT"),
    **dict.fromkeys(("DEC", "NUMERIC", "FIXED"), "DECIMAL"),
    "INTEGER": "INT",
    "SERIAL": "BIGINT",
    "CHARACTER": "CHAR",
}
_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "MEDIUMINT": 24, "INT": 32, "BIGINT": 64}
_INTEGERS: Final = dict(zip((1, 2, 9, 3, 8), _BITS, strict=True))
"""By their numbers in the binlog."""
_TEXTS: Final = ("TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT")
_AS_BYTES: Final = {"BINARY": "CHAR", "VARBINARY": "VARCHAR"} | {text[:-4] + "BLOB": text for text in _TEXTS}
_STRINGS: Final = ("CHAR", "VARCHAR", *_TEXTS)


class ColumnType(NamedTuple):
    """A column's definition, as far as it limits the values."""

    family: str
    """A value keeps its form only within its family."""
    limits: tuple[int, ...] = ()
    """A type of the family has room for all values of another one if none of these is lower."""
    scale: int = 0
    members: frozenset[str] = frozenset()
    charset: str = ""
    is_nullable: bool = True
    is_numbered: bool = False
    """AUTO_INCREMENT"""

    def keeps(self, old: ColumnType, *, is_strict: bool) -> bool:
        """Whether all values of ``old`` stay the same. In strict mode, the server refuses to change some."""
        is_integer = self.family == "INT"
        if old.is_nullable and not self.is_nullable and (not is_strict or self.family == "TIMESTAMP"):
            return False
        return (
            self.family == old.family
            and ((is_strict and is_integer) or all(a <= b for a, b in zip(old.limits, self.limits, strict=True)))
            and old.scale <= self.scale
            and old.members <= self.members
            and old.is_numbered >= self.is_numbered
            and old.fits_charset(self.charset, is_strict=is_strict)
        )

    def fits_charset(self, charset: str, *, is_strict: bool) -> bool:
        """Whether the values stay the same in another character set."""
        if "binary" in (charset, self.charset) or not charset:
            return charset == self.charset
        return is_strict or charset in (self.charset, "utf8mb4")


def outer_words(tokens: Sequence[Token]) -> list[str]:
    """The words outside parentheses."""
    words, depth = [], 0
    for token in tokens:
        depth += token.word == "("
        if not depth:
            words.append(token.word)
        depth -= token.word == ")"
    return words


def read_type(tokens: Sequence[Token], charsets: Charsets, default_charset: str = "") -> ColumnType:
    """Read what follows a column's name. A type that is not known here is a family of its own."""
    words = outer_words(tokens)
    pairs = set(pairwise(words))
    name = "VARCHAR" if "VARYING" in words else _SYNONYMS.get(words[0], words[0])
    all_words = [token.word for token in tokens]
    end = all_words.index(")") if all_words[1:2] == ["("] or all_words[1:3] == ["VARYING", "("] else 0
    arguments = [token.name for token in tokens[2:end] if token.word not in ("(", ",")]
    sizes = [int(argument) for argument in arguments if argument.isdecimal()]
    is_numbered = not {"AUTO_INCREMENT", "SERIAL"}.isdisjoint(words)
    is_unsigned = not {"UNSIGNED", "ZEROFILL"}.isdisjoint(words) or words[0] == "SERIAL"
    is_nullable = not (is_numbered or ("NOT", "NULL") in pairs or "KEY" in words)
    plain = ColumnType(name, is_nullable=is_nullable, is_numbered=is_numbered)
    named = [b.name for a, b in pairwise(tokens[1:]) if a.word in ("CHARSET", "SET", "COLLATE")]
    charset = "binary" if name in _AS_BYTES or "BYTE" in words else charset_name(named[0] if named else default_charset)
    name = _AS_BYTES.get(name, name)
    if name in _BITS:
        return plain._replace(family="INT", limits=(not is_unsigned, _BITS[name] + is_unsigned))
    if name == "DECIMAL":
        precision, scale, *_ = *(sizes or [10]), 0
        return plain._replace(limits=(not is_unsigned, precision - scale), scale=scale, family=name)
    if name in ("TIME", "DATETIME", "TIMESTAMP"):
        # Records count a DATETIME in milliseconds or microseconds.
        return plain._replace(family=name + "6" * (name == "DATETIME" and sum(sizes) > 3), scale=sum(sizes))
    if name in ("ENUM", "SET"):
        # A SET shows its members in their order.
        members = arguments if name == "ENUM" else (f"{number}{each}" for number, each in enumerate(arguments))
        return plain._replace(members=frozenset(members), charset=charset)
    if name in _STRINGS and (name, charset) != ("CHAR", "binary") and not (name in _TEXTS and sizes):
        # CHAR loses trailing spaces. The limit of TEXT is in bytes.
        rank = _STRINGS.index(name)
        length = (256 ** (rank - 1) - 1) // charsets.max_bytes(charset) if name in _TEXTS else sum(sizes or [1])
        return plain._replace(family="CHAR", limits=(min(rank, 2), length), charset=charset)
    return plain._replace(family=f"{name}{sizes}", limits=(not is_unsigned,), charset=charset * (name in _STRINGS))


def charset_name(text: str) -> str:
    """The character set that a statement names, also by a collation."""
    return text.strip("'\"").lower().partition("_")[0].replace("utf8mb3", "utf8")


def write_type(column: Column, charset: str, charsets: Charsets) -> str:
    """The definition of a column of the binlog or of the snapshot, for :func:`read_type`."""
    kind, metadata = column.kind, column.metadata
    charset = "binary" if column.collation == BINARY else charset
    if kind in (Kind.ENUM, Kind.SET):
        members = (
            charsets.decode(each, charset).replace("\\", "\\\\").replace("'", "''") for each in column.members or ()
        )
        text = "{}('{}')".format(kind.value, "','".join(members))
    elif column.full_type:
        text = column.full_type
    elif kind is Kind.STRING and len(metadata) == 1:
        text = _TEXTS[metadata[0] - 1]
    elif kind is Kind.STRING:
        name, size = ("CHAR", column.size) if column.type == 254 else ("VARCHAR", int.from_bytes(metadata, "little"))
        text = f"{name}({size // charsets.max_bytes(charset)})"
    elif kind in (Kind.DECIMAL, Kind.TIME, Kind.DATETIME, Kind.TIMESTAMP):
        text = f"{kind.value}({','.join(map(str, metadata))})"
    else:
        text = f"BIT({column.bits})" if kind is Kind.BITS else _INTEGERS.get(column.type, kind.value)
    text += " UNSIGNED" * bool(column.unsigned) + " NOT NULL" * (not column.is_nullable)
    return f"{text} CHARSET {charset}" if kind in (Kind.STRING, Kind.ENUM, Kind.SET) else text
