"""Structures and their fields: what a declaration in :mod:`~corral.kafka.protocol.schema` results in."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, ClassVar, Final, NamedTuple, ParamSpec, TypeVar, cast, dataclass_transform

from corral.kafka.protocol import primitives
from corral.kafka.protocol.primitives import Reader

_P = ParamSpec("_P")
_T = TypeVar("_T")


class Kind(NamedTuple):
    """How a value is encoded: a ``struct`` code if its size is fixed, or functions for either way of versions."""

    code: str = ""
    read: Callable[[Reader], Any] | None = None
    read_compact: Callable[[Reader], Any] | None = None
    write: Callable[[bytearray, Any], None] | None = None
    write_compact: Callable[[bytearray, Any], None] | None = None


UUID: Final = Kind("16s")
STRING: Final = Kind(
    "",
    Reader.read_string,
    Reader.read_compact_string,
    primitives.write_string,
    primitives.write_compact_string,
)
BYTES: Final = Kind(
    "",
    Reader.read_bytes,
    Reader.read_compact_bytes,
    primitives.write_bytes,
    primitives.write_compact_bytes,
)
RECORDS: Final = Kind(
    "",
    Reader.read_records,
    Reader.read_compact_records,
    primitives.write_bytes,
    primitives.write_compact_bytes,
)


class Field(NamedTuple):
    """What the right side of a declaration says. ``element`` is a kind or, for structures, their class."""

    element: Kind | type[Struct]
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
        if self.default is EMPTY:
            return []
        if self.default is STRUCT:
            assert isinstance(self.element, type)
            return self.element()
        return self.default


EMPTY: Final = object()
"""As a default: a new empty list."""
STRUCT: Final = object()
"""As a default: a new structure with its own defaults."""


@dataclass_transform(kw_only_default=True)
class _StructType(type):
    """Makes the fields of a class body its slots. They follow those of the base class."""

    def __new__(mcls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **options: Any) -> _StructType:
        fields = {key: value for key, value in namespace.items() if isinstance(value, Field)}
        for key in fields:
            del namespace[key]
        namespace["__slots__"] = (*fields, *namespace.get("__slots__", ()))
        namespace["_fields"] = {**(bases[0]._fields if bases else {}), **fields}  # type: ignore[attr-defined]
        if bases:
            # The constructor that a base class has made for itself lacks the new fields.
            namespace["__init__"] = Struct.__init__
        return super().__new__(mcls, name, bases, namespace, **options)


class Struct(metaclass=_StructType):
    """A group of fields. Compared by type and values."""

    __slots__ = ()
    _fields: ClassVar[dict[str, Field]]

    def __init__(self, **values: Any) -> None:
        # The first instance of a class brings a constructor with a parameter for each field, which is much faster.
        # Most of the several hundred classes are never used, so they are not made when the program starts.
        structure = type(self)
        structure.__init__ = _make_constructor(structure, is_method=True)  # type: ignore[method-assign]
        structure.__init__(self, **values)

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self._fields)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        shown = ", ".join(f"{name}={getattr(self, name)!r}" for name in self._fields)
        return f"{type(self).__qualname__}({shown})"


def factory_of(structure: Callable[_P, _T]) -> Callable[_P, _T]:
    """A function that does what calling a class of structures does, in half the time. It is for long arrays.

    A call of a class puts its keyword arguments into a dictionary, and a call of a function does not.
    """
    return _make_constructor(cast("type[Struct]", structure), is_method=False)


def _make_constructor(structure: type[Struct], *, is_method: bool) -> Callable[..., Any]:
    scope: dict[str, Any] = {"_ABSENT": object(), "_allocate": object.__new__, "_structure": structure}
    parameters = ["self"] if is_method else []
    lines = ["pass" if is_method else "self = _allocate(_structure)"]
    if structure._fields:
        parameters.append("*")
    for name, field in structure._fields.items():
        if field.default is EMPTY:
            parameters.append(f"{name}=_ABSENT")
            lines.append(f"self.{name} = [] if {name} is _ABSENT else {name}")
        elif field.default is STRUCT:
            scope[f"_new_{name}"] = field.fresh_default
            parameters.append(f"{name}=_ABSENT")
            lines.append(f"self.{name} = _new_{name}() if {name} is _ABSENT else {name}")
        else:
            scope[f"_default_{name}"] = field.default
            parameters.append(f"{name}=_default_{name}")
            lines.append(f"self.{name} = {name}")
    if not is_method:
        lines.append("return self")
    exec(f"def __init__({', '.join(parameters)}):\n " + "\n ".join(lines), scope)
    constructor: Callable[..., Any] = scope["__init__"]
    return constructor


class SharedStruct(Struct):
    """A structure that is part of several messages. It is encoded once, so it must not change after the first."""

    __slots__ = ("_encoded",)


class SharedList(list[Any]):
    """An array that many messages contain. It is encoded once, so it must not change after the first message."""

    def __init__(self, values: Iterable[Any]) -> None:
        super().__init__(values)
        self.encodings: dict[object, bytearray] = {}
        """By the function that has written the elements: each version of a message has its own."""
