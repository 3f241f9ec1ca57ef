"""Text in the character sets of a server, decoded as that server converts it.

Python's codecs differ from the servers' tables, or do not exist. So the server is asked, once for each character.
"""

from __future__ import annotations

import codecs
import re
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

UTF8: Final = ("utf8", "utf8mb3", "utf8mb4", "binary")
"""Names in a session with the character set binary are UTF-8."""
_UNICODE: Final = {
    **dict.fromkeys(UTF8, "utf-8"),
    "ucs2": "utf_16_be",
    "utf16": "utf_16_be",
    "utf16le": "utf_16_le",
    "utf32": "utf_32_be",
}
_MULTIBYTE: Final = {
    **dict.fromkeys(("sjis", "cp932"), rb"[\x81-\x9f\xe0-\xfc][\x40-\x7e\x80-\xfc]"),
    **dict.fromkeys(("ujis", "eucjpms"), rb"\x8f[\xa1-\xfe]{2}|[\x8e\xa1-\xfe][\xa1-\xfe]"),
    **dict.fromkeys(("big5", "euckr", "gb2312", "gbk"), rb"[\x81-\xfe][\x40-\x7e\x80-\xfe]"),
    "gb18030": rb"[\x81-\xfe](?:[0-9][\x81-\xfe][0-9]|[\x40-\x7e\x80-\xfe])",
}
"""The characters of more than one byte. All other character sets have one byte for each character."""
_PER_QUERY: Final = 512


class Charsets:
    """Decodes strings of one server."""

    def __init__(self, query: Callable[[str], Any]) -> None:
        """``query`` runs a statement at the server, and returns its rows as bytes."""
        self._query = query
        self._decoders: dict[str, Callable[[bytes], str]] = {}
        self._max_bytes: dict[str, int] = {}

    def max_bytes(self, charset: str) -> int:
        """The size of the longest character. For an unknown character set, that of any."""
        if not self._max_bytes:
            rows = self._query("SELECT character_set_name, maxlen FROM information_schema.character_sets")
            self._max_bytes = {"utf8": 3} | {name.decode(): int(size) for name, size in rows}
        return self._max_bytes.get(charset, 4)

    def decode(self, data: bytes, charset: str) -> str:
        """The text of a string. A character that Unicode lacks is ``?``, as in the server's results."""
        return self.decoder(charset)(data)

    def decoder(self, charset: str) -> Callable[[bytes], str]:
        """The function that decodes strings in a character set."""
        if charset not in self._decoders:
            self._decoders[charset] = self._decoder(charset)
        return self._decoders[charset]

    def _decoder(self, charset: str) -> Callable[[bytes], str]:
        if codec := _UNICODE.get(charset):
            return lambda data: data.decode(codec, "replace")
        if charset not in _MULTIBYTE:
            table: Any = "".join(self._convert([bytes([byte]) for byte in range(256)], charset))
            return lambda data: codecs.charmap_decode(data, "replace", table)[0]
        pattern = re.compile(_MULTIBYTE[charset] + b"|.", re.DOTALL)
        known: dict[bytes, str] = {}

        def decode(data: bytes) -> str:
            characters = pattern.findall(data)
            new = list(set(characters).difference(known))
            known.update(zip(new, self._convert(new, charset), strict=True))
            return "".join(map(known.__getitem__, characters))

        return decode

    def _convert(self, characters: Sequence[bytes], charset: str) -> list[str]:
        texts = []
        for start in range(0, len(characters), _PER_QUERY):
            values = ", ".join(
                f"CONVERT(CONVERT(X'{each.hex()}' USING {charset}) USING utf8mb4)"
                for each in characters[start : start + _PER_QUERY]
            )
            texts += [(value or b"?").decode() for value in self._query(f"SELECT {values}")[0]]
        return texts
