"""One declaration per message, from which both directions of its codec are made for every version.

    class HeartbeatRequest(Message, key=12, versions="0-4", flexible="4+"):
        group_id: str = string()
        generation_id: int = int32()
        member_id: str = string()
        group_instance_id: str | None = string("3+", nullable="3+", default=None)

The right side says how a field is encoded and in which versions it exists (all, if it says nothing). The order of the
fields is their order on the wire. Structures within a message are classes within its class. All fields have a default,
so the constructor takes by name whatever differs from it.

From the first *flexible* version on, lengths are compact and each structure ends with tagged fields: pairs of a number
and bytes, which a peer that does not know the number skips.

The C extension bypasses much of this module for ordinary requests.
"""

from __future__ import annotations

import functools
import struct
import sys
from collections.abc import Callable
from typing import Any, ClassVar, Final, Self

from corral.kafka.protocol.codec import Codec, codec_of, encode_shared_in_steps, native_layout
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError, Reader
from corral.kafka.protocol.structs import BYTES, EMPTY, RECORDS, STRING, STRUCT, UUID, Field, Kind
from corral.kafka.protocol.structs import Struct as Struct  # So that declarations need only this module.
from corral.system.turns import Steps

_NO_VERSION: Final = range(0)
_VERSION_MAX: Final = 32767


@functools.cache  # Thousands of fields share a few dozen ranges.
def parse_versions(text: str) -> range:
    """The versions that ``"3"``, ``"0-4"``, ``"2+"`` or ``"none"`` stands for."""
    if text == "none":
        return _NO_VERSION
    if text.endswith("+"):
        return range(int(text[:-1]), _VERSION_MAX + 1)
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _field(element: Kind | type[Struct], default: object, *, is_array: bool = False) -> Callable[..., Any]:
    def declare(
        versions: str = "",
        *,
        nullable: str = "none",
        default: Any = default,
        tag: int = -1,
        tagged: str = "none",
        ignorable: bool = False,
    ) -> Any:
        """A field. ``tagged`` are the versions in which it is tagged, with the number ``tag``."""
        # A field that can be tagged is nothing else, unless it names versions.
        ordinary = parse_versions(versions or ("0+" if tag < 0 else "none"))
        return Field(
            element, is_array, ordinary, parse_versions(nullable), default, tag, parse_versions(tagged), ignorable
        )

    return declare


boolean = _field(Kind("?"), False)
int8 = _field(Kind("b"), 0)
int16 = _field(Kind("h"), 0)
uint16 = _field(Kind("H"), 0)
int32 = _field(Kind("i"), 0)
uint32 = _field(Kind("I"), 0)
int64 = _field(Kind("q"), 0)
float64 = _field(Kind("d"), 0.0)
uuid = _field(UUID, NO_UUID)
string = _field(STRING, "")
binary = _field(BYTES, b"")
records = _field(RECORDS, None)
"""Record batches: a byte array that is not copied when it is read from a memoryview."""


def structure(of: type[Struct], versions: str = "", **options: Any) -> Any:
    """A field that is a structure. It has the options of all fields."""
    return _field(of, STRUCT)(versions, **options)


def array(of: type[Struct] | Callable[..., Any], versions: str = "", **options: Any) -> Any:
    """A field that is a list of structures, or of values such as ``int32``. It has the options of all fields."""
    return _field(of if isinstance(of, type) else of().element, EMPTY, is_array=True)(versions, **options)


class Message(Struct):
    """A request, a response, or a record of an internal topic.

    Subclasses name their API key (-1 if there is none), their versions, and those that are flexible.
    """

    __slots__ = ()
    API_KEY: ClassVar[int] = -1
    VERSIONS: ClassVar[range] = _NO_VERSION
    FLEXIBLE: ClassVar[range] = _NO_VERSION
    _layouts: ClassVar[dict[int, Any]]

    def __init_subclass__(cls, key: int = -1, versions: str = "none", flexible: str = "none") -> None:
        cls.API_KEY = key
        cls.VERSIONS = parse_versions(versions)
        cls.FLEXIBLE = parse_versions(flexible)
        cls._layouts = {}

    @classmethod
    def decode(cls, data: bytes | memoryview, version: int, position: int = 0, elements_max: int = sys.maxsize) -> Self:
        """Read a message that begins at ``position``. Bytes after its end are ignored, as Kafka does.

        Raises :class:`~corral.kafka.protocol.primitives.ProtocolError` if the bytes are not such a message, or if it
        has more than ``elements_max`` array elements and tagged fields.
        """
        layout = cls._layouts.get(version) or cls._layout(version)
        if layout is not None and elements_max >= len(data):
            decoded: Self | None = layout.decode(data, position)
            if decoded is not None:
                return decoded
        reader = Reader(data, position, elements_max)
        try:
            message = cls.codec(version, is_flexible=version in cls.FLEXIBLE).read(reader)
        except struct.error:
            raise ProtocolError(f"{cls.__name__} ends too early, at position {reader.position}") from None
        assert isinstance(message, cls)
        return message

    @classmethod
    def decode_in_steps(cls, reader: Reader, version: int) -> Steps[Self]:
        """Read a large message in short steps. Raises ProtocolError."""
        cls._check(version)
        try:
            message = yield from cls.codec(version, is_flexible=version in cls.FLEXIBLE).read_in_steps(reader)
        except struct.error:
            raise ProtocolError(f"{cls.__name__} ends too early, at position {reader.position}") from None
        assert isinstance(message, cls)
        return message

    def encode(self, version: int) -> bytearray:
        """The bytes of the message in a version.

        Raises ValueError if the version has no place for a value that must not be lost.
        """
        out = bytearray()
        self.write(out, version)
        return out

    def write(self, out: bytearray, version: int) -> None:
        """Append what :meth:`encode` returns."""
        layout = self._layouts.get(version) or self._layout(version)
        encoded = layout and layout.encode(self)
        if encoded is None:
            self.codec(version, is_flexible=version in self.FLEXIBLE).write(out, self)
        else:
            out += encoded

    def encode_shared_in_steps(self, version: int) -> Steps[None]:
        """Encode the shared lists of structures in advance, so that :meth:`write` only has to copy them."""
        return encode_shared_in_steps(self, version, version in self.FLEXIBLE)

    @classmethod
    def codec(cls, version: int, *, is_flexible: bool) -> Codec:
        """The codec in Python, which is the reference."""
        return codec_of(cls, version, is_flexible)

    @classmethod
    def _layout(cls, version: int) -> Any:
        """The codec in C, which takes small and usual messages; None without the C extension."""
        cls._check(version)
        layout = cls._layouts[version] = native_layout(cls, version, version in cls.FLEXIBLE)
        return layout

    @classmethod
    def _check(cls, version: int) -> None:
        if version not in cls.VERSIONS:
            raise ProtocolError(f"{cls.__name__} has no version {version}")
