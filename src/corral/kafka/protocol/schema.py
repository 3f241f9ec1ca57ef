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
"""

from __future__ import annotations

import enum
import struct
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from operator import attrgetter, itemgetter
from typing import Any, ClassVar, Final, NamedTuple, Self, dataclass_transform

from corral.kafka.protocol import primitives
from corral.kafka.protocol.chunks import CHUNK_BYTES, Chunk, write_in_steps
from corral.kafka.protocol.primitives import NO_UUID, ProtocolError, Reader, write_varint
from corral.system.native import NATIVE
from corral.system.turns import Steps

_NO_VERSION: Final = range(0)
_VERSION_MAX: Final = 32767
_ELEMENT_US: Final = 4
"""Estimated time to read an element of an array."""
_ERROR_CHARACTERS_MAX: Final = 8000
"""An error message may quote a name that is as long as a string can be. It is truncated so that it still fits."""


def parse_versions(text: str) -> range:
    """The versions that ``"3"``, ``"0-4"``, ``"2+"`` or ``"none"`` stands for."""
    if text == "none":
        return _NO_VERSION
    if text.endswith("+"):
        return range(int(text[:-1]), _VERSION_MAX + 1)
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _ordinary(versions: str, tag: int) -> range:
    """The versions in which a field is an ordinary one. If it can be tagged, it is nothing else unless told so."""
    return parse_versions(versions or ("0+" if tag < 0 else "none"))


class _Kind(NamedTuple):
    """How a value is encoded: a ``struct`` code if its size is fixed, or functions for either way of versions."""

    code: str = ""
    read: Callable[[Reader], Any] | None = None
    read_compact: Callable[[Reader], Any] | None = None
    write: Callable[[bytearray, Any], None] | None = None
    write_compact: Callable[[bytearray, Any], None] | None = None


_BOOL: Final = _Kind("?")
_INT8: Final = _Kind("b")
_INT16: Final = _Kind("h")
_UINT16: Final = _Kind("H")
_INT32: Final = _Kind("i")
_UINT32: Final = _Kind("I")
_INT64: Final = _Kind("q")
_FLOAT64: Final = _Kind("d")
_UUID: Final = _Kind("16s")
_STRING: Final = _Kind(
    "",
    Reader.read_string,
    Reader.read_compact_string,
    primitives.write_string,
    primitives.write_compact_string,
)
_BYTES: Final = _Kind(
    "",
    Reader.read_bytes,
    Reader.read_compact_bytes,
    primitives.write_bytes,
    primitives.write_compact_bytes,
)
_RECORDS: Final = _Kind(
    "",
    Reader.read_records,
    Reader.read_compact_records,
    primitives.write_bytes,
    primitives.write_compact_bytes,
)


class Field(NamedTuple):
    """What the right side of a declaration says. ``element`` is a kind or, for structures, their class."""

    element: _Kind | type[Struct]
    is_array: bool
    versions: range
    nullable: range
    default: Any
    tag: int
    """Number of the field where it is tagged; -1 if it never is."""
    tagged: range
    """Versions in which the field is tagged."""
    is_ignorable: bool
    """Whether a value may be left out silently in a version that has no place for it."""

    def fresh_default(self) -> Any:
        """The default: a new object if it can be changed."""
        if self.default is _EMPTY:
            return []
        if self.default is _STRUCT:
            assert isinstance(self.element, type)
            return self.element()
        return self.default


_EMPTY: Final = object()
_STRUCT: Final = object()


def _field(kind: _Kind, default: object) -> Callable[..., Any]:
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
        return Field(
            kind,
            False,
            _ordinary(versions, tag),
            parse_versions(nullable),
            default,
            tag,
            parse_versions(tagged),
            ignorable,
        )

    return declare


boolean = _field(_BOOL, False)
int8 = _field(_INT8, 0)
int16 = _field(_INT16, 0)
uint16 = _field(_UINT16, 0)
int32 = _field(_INT32, 0)
uint32 = _field(_UINT32, 0)
int64 = _field(_INT64, 0)
float64 = _field(_FLOAT64, 0.0)
uuid = _field(_UUID, NO_UUID)
string = _field(_STRING, "")
binary = _field(_BYTES, b"")
records = _field(_RECORDS, None)
"""Record batches: a byte array that is not copied when it is read from a memoryview."""


def structure(
    of: type[Struct],
    versions: str = "",
    *,
    nullable: str = "none",
    default: Any = _STRUCT,
    tag: int = -1,
    tagged: str = "none",
    ignorable: bool = False,
) -> Any:
    """A field that is a structure."""
    return Field(
        of, False, _ordinary(versions, tag), parse_versions(nullable), default, tag, parse_versions(tagged), ignorable
    )


def array(
    of: type[Struct] | Callable[..., Any],
    versions: str = "",
    *,
    nullable: str = "none",
    default: Any = _EMPTY,
    tag: int = -1,
    tagged: str = "none",
    ignorable: bool = False,
) -> Any:
    """A field that is a list of structures, or of values such as ``int32``."""
    element = of if isinstance(of, type) else of().element
    return Field(
        element,
        True,
        _ordinary(versions, tag),
        parse_versions(nullable),
        default,
        tag,
        parse_versions(tagged),
        ignorable,
    )


@dataclass_transform(kw_only_default=True)
class _StructType(type):
    """Makes the fields of a class body its slots."""

    def __new__(mcls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **options: Any) -> _StructType:
        fields = {key: value for key, value in namespace.items() if isinstance(value, Field)}
        for key in fields:
            del namespace[key]
        namespace["__slots__"] = (*fields, *namespace.get("__slots__", ()))
        namespace["_fields"] = fields
        namespace["_codecs"] = {}
        return super().__new__(mcls, name, bases, namespace, **options)


class Struct(metaclass=_StructType):
    """A group of fields. Compared by type and values."""

    __slots__ = ()
    _fields: ClassVar[dict[str, Field]]
    _codecs: ClassVar[dict[tuple[int, bool], _Codec]]

    def __init__(self, **values: Any) -> None:
        # The first instance of a class brings a constructor with a parameter for each field, which is much faster.
        # Most of the several hundred classes are never used, so they are not made when the program starts.
        structure = type(self)
        structure.__init__ = _make_constructor(structure._fields)  # type: ignore[method-assign]
        structure.__init__(self, **values)

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self._fields)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        shown = ", ".join(f"{name}={getattr(self, name)!r}" for name in self._fields)
        return f"{type(self).__qualname__}({shown})"

    @classmethod
    def codec(cls, version: int, *, is_flexible: bool) -> _Codec:
        """The codec of one version, made at its first use."""
        key = (version, is_flexible)
        codec = cls._codecs.get(key)
        if codec is None:
            codec = cls._codecs[key] = _Codec(cls, version, is_flexible)
        return codec


def _make_constructor(fields: Mapping[str, Field]) -> Callable[..., None]:
    scope: dict[str, Any] = {"_ABSENT": object()}
    parameters, lines = ["self", *(["*"] if fields else [])], ["pass"]
    for name, field in fields.items():
        if field.default is _EMPTY or field.default is _STRUCT:
            scope[f"_new_{name}"] = field.fresh_default
            parameters.append(f"{name}=_ABSENT")
            lines.append(f"self.{name} = _new_{name}() if {name} is _ABSENT else {name}")
        else:
            scope[f"_default_{name}"] = field.default
            parameters.append(f"{name}=_default_{name}")
            lines.append(f"self.{name} = {name}")
    exec(f"def __init__({', '.join(parameters)}):\n " + "\n ".join(lines), scope)
    constructor: Callable[..., None] = scope["__init__"]
    return constructor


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
        is_flexible = version in self.FLEXIBLE
        for name, field in self._fields.items():
            values = getattr(self, name)
            if isinstance(values, SharedList) and isinstance(field.element, type):
                key = field.element.codec(version, is_flexible=is_flexible).write
                if key not in values.encodings:
                    chunk = Chunk()
                    _variable(name, field, version, is_flexible).write(chunk, list(values))
                    values.encodings[key] = yield from write_in_steps(chunk)

    @classmethod
    def _layout(cls, version: int) -> Any:
        """The codec in C, which takes small and usual messages; None without the C extension."""
        cls._check(version)
        layout = cls._layouts[version] = _native_layout(cls, version, version in cls.FLEXIBLE)
        return layout

    @classmethod
    def _check(cls, version: int) -> None:
        if version not in cls.VERSIONS:
            raise ProtocolError(f"{cls.__name__} has no version {version}")


class SharedStruct(Struct):
    """A structure that is part of several messages. It is encoded once, so nobody may change it after the first."""

    __slots__ = ("_encoded",)

    def encoded(self, codec: _Codec) -> bytearray:
        """What a codec writes for this structure."""
        known: tuple[_Codec, bytearray] | None = getattr(self, "_encoded", None)
        if known is None or known[0] is not codec:
            data = bytearray()
            codec.write_fields(data, self)
            self._encoded = known = codec, data
        return known[1]


class SharedList(list[Any]):
    """An array that many messages contain. It is encoded once, so it must not change after the first message."""

    def __init__(self, values: Iterable[Any]) -> None:
        super().__init__(values)
        self.encodings: dict[object, bytearray] = {}
        """By the function that has written the elements: each version of a message has its own."""


class Encoded:
    """A structure that is encoded once and put into many messages, in the place of the structure itself."""

    __slots__ = ("data",)

    def __init__(self, data: bytes) -> None:
        self.data = data

    @classmethod
    def in_steps(cls, value: Struct, message: type[Message], version: int) -> Steps[Self]:
        """Encode a part of messages of one type and version. Raises LimitError if it is too large for a response."""
        chunk = Chunk()
        value.codec(version, is_flexible=version in message.FLEXIBLE).write(chunk, value)
        return cls(bytes((yield from write_in_steps(chunk))))


class _Fixed(NamedTuple):
    """Neighbouring fields of fixed size."""

    names: tuple[str, ...]
    layout: struct.Struct
    values: Callable[[Any], tuple[Any, ...]]
    """Takes them from a structure."""


def _fixed(names: list[str], codes: str) -> _Fixed:
    (name, *others) = names
    values = attrgetter(*names) if others else lambda value: (getattr(value, name),)
    return _Fixed(tuple(names), struct.Struct(">" + codes), values)


class _Variable(NamedTuple):
    name: str
    read: Callable[[Reader], Any]
    write: Callable[[bytearray, Any], None]
    read_in_steps: Callable[[Reader], Steps[Any]] | None = None
    """Set if the field may take long to read."""


class _Codec:
    """Reads and writes one structure in one version."""

    __slots__ = ("_absent", "_checked", "_flexible", "_steps", "_struct", "_tagged", "is_flat", "write")

    def __init__(self, of: type[Struct], version: int, is_flexible: bool) -> None:
        self._struct = of
        self._flexible = is_flexible
        self._steps: list[_Fixed | _Variable] = []
        self._tagged: dict[int, tuple[str, Field, _Variable]] = {}
        self._absent: list[tuple[str, Field]] = []
        """Fields that get their default when the structure is read."""
        self._checked: list[tuple[str, Field]] = []
        """Fields that the version has no place for, and whose values must not be lost."""
        run: list[str] = []
        codes = ""
        for name, field in of._fields.items():
            presence = _Presence.of(field, version, is_flexible)
            if presence is _Presence.TAGGED:
                self._tagged[field.tag] = (name, field, _variable(name, field, version, is_flexible))
            elif presence is _Presence.MUST_BE_DEFAULT:
                self._checked.append((name, field))
            if presence is not _Presence.ORDINARY:
                self._absent.append((name, field))
                continue
            if isinstance(field.element, _Kind) and field.element.code and not field.is_array:
                run.append(name)
                codes += field.element.code
                continue
            if run:
                self._steps.append(_fixed(run, codes))
                run, codes = [], ""
            self._steps.append(_variable(name, field, version, is_flexible))
        if run:
            self._steps.append(_fixed(run, codes))
        self._tagged = dict(sorted(self._tagged.items()))
        self.is_flat = not any(isinstance(step, _Variable) and step.read_in_steps for step in self._steps)
        """Whether the structure has no field that may take long to read."""
        self.write: Callable[[bytearray, Any], None] = self.write_fields
        """Appends a structure. Raises ValueError for what cannot be expressed."""
        if issubclass(of, SharedStruct):
            self.write = lambda out, value: out.extend(value.encoded(self))

    def read(self, reader: Reader) -> Struct:
        """Read a structure. Raises ProtocolError, struct.error."""
        result = self._struct.__new__(self._struct)
        for name, field in self._absent:
            setattr(result, name, field.fresh_default())
        for step in self._steps:
            if isinstance(step, _Fixed):
                layout = step.layout
                values = layout.unpack_from(reader.data, reader.position)
                reader.position += layout.size
                for name, value in zip(step.names, values, strict=True):
                    setattr(result, name, value)
            else:
                setattr(result, step.name, step.read(reader))
        if self._flexible and (count := reader.read_tag_count()):
            self._read_tags(reader, count, result)
        return result

    def read_in_steps(self, reader: Reader) -> Steps[Struct]:
        """Like :meth:`read`, with a step for each element of an array."""
        values: dict[str, Any] = {}
        for step in self._steps:
            if isinstance(step, _Fixed):
                values.update(zip(step.names, step.layout.unpack_from(reader.data, reader.position), strict=True))
                reader.position += step.layout.size
            else:
                values[step.name] = (yield from step.read_in_steps(reader)) if step.read_in_steps else step.read(reader)
        result = self._struct(**values)
        if self._flexible:
            self._read_tags(reader, reader.read_tag_count(), result)
        return result

    def _read_tags(self, reader: Reader, count: int, result: Struct) -> None:
        for _ in range(count):
            tag = reader.read_varint()
            size = reader.read_varint()
            end = reader.position + size
            if tag in self._tagged:
                variable = self._tagged[tag][2]
                setattr(result, variable.name, variable.read(reader))
                if reader.position != end:
                    raise ProtocolError(f"tagged field {tag} does not have the size that it claims")
            else:
                reader.take(size)

    def write_fields(self, out: bytearray, value: Struct | Encoded) -> None:
        """Append the fields of a structure, one after the other."""
        if isinstance(value, Encoded):
            out += value.data
            return
        for name, field in self._checked:
            if getattr(value, name) != field.fresh_default():
                raise ValueError(f"{type(value).__qualname__}.{name} does not exist in this version")
        for step in self._steps:
            if isinstance(step, _Fixed):
                try:
                    out += step.layout.pack(*step.values(value))
                except struct.error as error:
                    raise ValueError(f"{type(value).__qualname__}, fields {', '.join(step.names)}: {error}") from None
            else:
                step.write(out, getattr(value, step.name))
        if not self._flexible:
            return
        if not self._tagged:
            out.append(0)
            return
        present = [
            (tag, variable)
            for tag, (name, field, variable) in self._tagged.items()
            if getattr(value, name) != field.fresh_default()
        ]
        write_varint(out, len(present))
        for tag, variable in present:
            content = bytearray()
            variable.write(content, getattr(value, variable.name))
            write_varint(out, tag)
            write_varint(out, len(content))
            out += content


class _Presence(enum.IntEnum):
    """How a version has a field."""

    ORDINARY = 0
    TAGGED = 1
    MUST_BE_DEFAULT = 2
    IGNORED = 3

    @classmethod
    def of(cls, field: Field, version: int, is_flexible: bool) -> _Presence:
        if version in field.tagged and is_flexible:
            return cls.TAGGED
        if version in field.versions:
            return cls.ORDINARY
        return cls.IGNORED if field.is_ignorable else cls.MUST_BE_DEFAULT


def _native_layout(of: type[Struct], version: int, is_flexible: bool) -> Any:
    """Describe a structure to ``native/records/message_codec.c``."""
    if NATIVE is None:
        return None
    fields = []
    for name, field in of._fields.items():
        presence, kind = _Presence.of(field, version, is_flexible), field.element
        if isinstance(kind, type):
            code, element = "{", _native_layout(kind, version, is_flexible)
        else:
            code, element = {_UUID: "u", _STRING: "s", _BYTES: "y", _RECORDS: "r"}.get(kind, kind.code), None
        make_default = list if field.default is _EMPTY else kind if field.default is _STRUCT else None
        tag = field.tag if presence is _Presence.TAGGED else -1
        shape = code, element, field.is_array, version in field.nullable
        fields.append((presence, tag, name, *shape, field.fresh_default(), make_default))
    return NATIVE.Layout(of, is_flexible, tuple(sorted(fields, key=itemgetter(0, 1))))


def _variable(name: str, field: Field, version: int, is_flexible: bool) -> _Variable:
    """How a field that is not part of a run is read and written."""
    read, write = _element(field, version, is_flexible)
    is_nullable = version in field.nullable
    if field.is_array and field.element is _STRING:
        read = partial(_read_not_null, f"an element of {name}", read)
    read_in_steps = _steps_of(name, field, read, version, is_flexible)
    if field.is_array:
        code = "" if isinstance(field.element, type) else field.element.code
        read, write = _array_of_numbers(code, is_flexible) if code else _array(read, write, is_flexible)
    elif isinstance(field.element, type) and is_nullable:
        read, write = _nullable_struct(read, write, is_tagged=version in field.tagged)
    elif name == "error_message":
        write = partial(_write_truncated, write)

    def write_checked(out: bytearray, value: Any) -> None:
        if value is None:
            raise ValueError(f"{name} must not be null in version {version}")
        write(out, value)

    if is_nullable:
        return _Variable(name, read, write, read_in_steps)
    return _Variable(name, partial(_read_not_null, name, read), write_checked, read_in_steps)


def _read_not_null(what: str, read: Callable[[Reader], Any], reader: Reader) -> Any:
    value = read(reader)
    if value is None:
        raise ProtocolError(f"{what} must not be null")
    return value


def _write_truncated(write: Callable[[bytearray, Any], None], out: bytearray, text: str | None) -> None:
    write(out, text and text[:_ERROR_CHARACTERS_MAX])


def _steps_of(
    name: str, field: Field, read_element: Callable[[Reader], Any], version: int, is_flexible: bool
) -> Callable[[Reader], Steps[Any]] | None:
    """How a field is read in steps. None if one call reads it quickly, as it does an array of numbers."""
    element = field.element
    codec = element.codec(version, is_flexible=is_flexible) if isinstance(element, type) else None
    nested = None if codec is None or codec.is_flat else codec.read_in_steps
    is_nullable = version in field.nullable
    read_count = Reader.read_compact_count if is_flexible else Reader.read_count

    def read_struct(reader: Reader) -> Steps[Struct | None]:
        assert nested is not None
        return None if is_nullable and _is_null_struct(reader) else (yield from nested(reader))

    def read_array(reader: Reader) -> Steps[list[Any] | None]:
        count = read_count(reader)
        if count < 0:
            if is_nullable:
                return None
            raise ProtocolError(f"{name} must not be null")
        values = []
        for _ in range(count):
            position = reader.position
            values.append((yield from nested(reader)) if nested else read_element(reader))
            yield _ELEMENT_US + (reader.position - position) // 8
        return values

    if not field.is_array:
        return read_struct if nested else None
    return None if isinstance(element, _Kind) and element.code else read_array


def _element(
    field: Field, version: int, is_flexible: bool
) -> tuple[Callable[[Reader], Any], Callable[[bytearray, Any], None]]:
    element = field.element
    if isinstance(element, type):
        codec = element.codec(version, is_flexible=is_flexible)
        return codec.read, codec.write
    if element.code:
        layout = struct.Struct(">" + element.code)

        def read(reader: Reader) -> Any:
            (value,) = layout.unpack_from(reader.data, reader.position)
            reader.position += layout.size
            return value

        return read, lambda out, value: out.extend(layout.pack(value))
    reads, writes = (element.read_compact, element.write_compact) if is_flexible else (element.read, element.write)
    assert reads is not None
    assert writes is not None
    return reads, writes


def _array(
    read_element: Callable[[Reader], Any], write_element: Callable[[bytearray, Any], None], is_flexible: bool
) -> tuple[Callable[[Reader], Any], Callable[[bytearray, Any], None]]:
    read_count = Reader.read_compact_count if is_flexible else Reader.read_count
    write_count = primitives.write_compact_count if is_flexible else primitives.write_count

    def read(reader: Reader) -> list[Any] | None:
        count = read_count(reader)
        if count < 0:
            return None
        return [read_element(reader) for _ in range(count)]

    def write(out: bytearray, values: list[Any] | None) -> None:
        if values is None:
            write_count(out, -1)
            return
        if isinstance(values, SharedList):
            if write_element not in values.encodings:
                data = bytearray()
                write_all(data, values)
                values.encodings[write_element] = data
            out += values.encodings[write_element]
        else:
            write_all(out, values)

    def write_all(out: bytearray, values: list[Any]) -> None:
        write_count(out, len(values))
        if values and isinstance(out, Chunk):
            write_rest(iter(tuple(values)), out)
            return
        for value in values:
            write_element(out, value)

    def write_rest(rest: Iterator[Any], out: Chunk) -> None:
        for value in rest:
            write_element(out, value)
            if len(out) > CHUNK_BYTES:
                out.defer(partial(write_rest, rest))
                return

    return read, write


def _array_of_numbers(code: str, is_flexible: bool) -> tuple[Callable[[Reader], Any], Callable[[bytearray, Any], None]]:
    """An array of values of one fixed size, packed by one call."""
    read_count = Reader.read_compact_count if is_flexible else Reader.read_count
    write_count = primitives.write_compact_count if is_flexible else primitives.write_count

    def read(reader: Reader) -> list[Any] | None:
        count = read_count(reader)
        if count < 0:
            return None
        layout = _numbers(code, count)
        values = layout.unpack_from(reader.data, reader.position)
        reader.position += layout.size
        return list(values)

    def write(out: bytearray, values: list[Any] | None) -> None:
        if values is None:
            write_count(out, -1)
            return
        write_count(out, len(values))
        out += _numbers(code, len(values)).pack(*values)

    return read, write


@lru_cache(256)
def _numbers(code: str, count: int) -> struct.Struct:
    """The layout of a number of values of one size. Most arrays are short, and so the same ones come again."""
    return struct.Struct(f">{code * count if len(code) > 1 else f'{count}{code}'}")


def _is_null_struct(reader: Reader) -> bool:
    return reader.take(1)[0] >= 0x80


def _nullable_struct(
    read_struct: Callable[[Reader], Any], write_struct: Callable[[bytearray, Any], None], *, is_tagged: bool
) -> tuple[Callable[[Reader], Any], Callable[[bytearray, Any], None]]:
    """A marker precedes the structure. Null is a negative byte in an ordinary field, but 0 in a tagged one."""

    def read(reader: Reader) -> Any:
        is_null = not reader.read_varint() if is_tagged else _is_null_struct(reader)
        return None if is_null else read_struct(reader)

    def write(out: bytearray, value: Any) -> None:
        if value is None:
            out.append(0 if is_tagged else 0xFF)
            return
        out.append(1)
        write_struct(out, value)

    return read, write
