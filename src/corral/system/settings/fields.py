"""Reads and validates the fields of a TOML or JSON object, with messages that name the wrong field."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from typing import Any, Final, Self, TypeVar

from corral.system.settings.misspellings import suggestion

T = TypeVar("T")
_REQUIRED: Final = object()
_TYPE_NAMES: Final = {str: "a string", bool: "true or false", int: "an integer", list: "a list", dict: "an object"}


class Fields(ABC):
    """One object. ``place`` is its path in messages, such as ``spec.ioConfig``. A null field counts as missing.

    A subclass defines :meth:`error`, which all methods raise.
    """

    @staticmethod
    @abstractmethod
    def error(place: str, problem: str) -> Exception:
        """The error for the path of a field and its problem."""

    def __init__(self, given: object, place: str = "", warnings: list[str] | None = None) -> None:
        """:meth:`end` adds unknown fields to ``warnings``; without such a list they are errors."""
        self.given: dict[str, Any] = self.checked(given, dict, place or "specification")
        self.place = place
        self.warnings = warnings
        self._known: set[str] = set()

    @classmethod
    def checked(cls, value: object, kind: type[T], place: str) -> T:
        """A value that must have a type."""
        # True is an int for Python, but not for people.
        if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
            raise cls.error(place, f"must be {_TYPE_NAMES.get(kind, kind.__name__)}, not {value!r}")
        return value

    @classmethod
    def list_of(cls, value: object, kind: type[T], place: str) -> list[T]:
        """A list whose elements must have a type. None is an empty list."""
        elements = [] if value is None else cls.checked(value, list, place)
        return [cls.checked(element, kind, f"{place}[{index}]") for index, element in enumerate(elements)]

    def at(self, name: str) -> str:
        """The path of a field."""
        return f"{self.place}.{name}" if self.place else name

    def wrong(self, name: str, problem: str) -> Exception:
        """The error for a field."""
        return self.error(self.at(name), problem)

    def __contains__(self, name: str) -> bool:
        return self.given.get(name) is not None

    def any(self, name: str) -> Any:
        """The value of a field of any type, or None."""
        self._known.add(name)
        return self.given.get(name)

    def take(self, name: str, kind: type[T], default: Any = _REQUIRED) -> T:
        """The value of a field, which must have a type. Without a default the field must be there."""
        if (value := self.any(name)) is not None:
            return self.checked(value, kind, self.at(name))
        if default is _REQUIRED:
            raise self.wrong(name, "is missing")
        return default  # type: ignore[no-any-return]

    def text(self, name: str) -> str:
        """A string that must be there, and must not be empty."""
        if not (value := self.take(name, str)):
            raise self.wrong(name, "must not be empty")
        return value

    def at_least(self, name: str, minimum: int, default: int) -> int:
        """An integer with a lower bound."""
        if (value := self.take(name, int, default)) < minimum:
            raise self.wrong(name, f"must be at least {minimum}, not {value}")
        return value

    def part(self, name: str) -> Self:
        """A field that is an object itself. An empty one if it is missing."""
        return type(self)(self.take(name, dict, {}), self.at(name), self.warnings)

    def parts(self, name: str) -> list[Self]:
        """A list of objects."""
        items = self.list_of(self.any(name), dict, self.at(name))
        return [type(self)(item, f"{self.at(name)}[{index}]", self.warnings) for index, item in enumerate(items)]

    def names(self, name: str) -> list[str]:
        """A list of strings."""
        return self.list_of(self.any(name), str, self.at(name))

    def choice(self, name: str, choices: Mapping[str, T], default: str | None = None) -> T:
        """What a string stands for, in any letter case."""
        value = self.take(name, str, _REQUIRED if default is None else default)
        for key, meaning in choices.items():
            if key.lower() == value.lower():
                return meaning
        raise self.wrong(name, f"{value!r} is not supported; there are {', '.join(choices)}")

    def refuse(self, name: str, problem: str) -> None:
        """Raise the error if a field is there."""
        if name in self:
            raise self.wrong(name, problem)

    def ignore(self, *names: str) -> None:
        """Fields that are known, and mean nothing to Corral."""
        self._known.update(names)

    def only(self, known: Collection[str]) -> None:
        """Refuse all other fields, or warn of them."""
        for name in self.given:
            if name in known:
                continue
            if self.warnings is None:
                advice = suggestion(name, known) or f"; known are {', '.join(known)}"
                raise self.wrong(name, f"is not known{advice}")
            self.warnings.append(f"{self.at(name)} is not known, and has no effect")

    def end(self) -> None:
        """Refuse the fields that nothing has asked for, or warn of them."""
        self.only(sorted(self._known))
