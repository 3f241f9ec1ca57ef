"""The fields of a query, with messages that name the wrong one."""

from __future__ import annotations

from typing import Any, Final

from corral.timeline.errors import SpecificationError

_TRUE: Final = {True, "true"}


def read_object(given: object, place: str) -> dict[str, Any]:
    """An object. Raises SpecificationError for anything else."""
    if isinstance(given, dict):
        return given
    raise SpecificationError(place, f"{given!r} must be an object")


def read_objects(given: object, place: str) -> list[dict[str, Any]]:
    """A list of objects; nothing is an empty list."""
    return [read_object(each, f"{place}[{i}]") for i, each in enumerate(read_list(given, place))]


def read_list(given: object, place: str) -> list[Any]:
    """A list; nothing is an empty one."""
    if given is None:
        return []
    if isinstance(given, list):
        return given
    raise SpecificationError(place, f"{given!r} must be a list")


def read_text(given: dict[str, Any], name: str, place: str) -> str:
    """A field that must be there and have some text."""
    value = given.get(name)
    if isinstance(value, str) and value:
        return value
    raise SpecificationError(place, f"{name} is missing" if value is None else f"{name} must be a text, not {value!r}")


def read_count(given: dict[str, Any], name: str, default: int | None, place: str = "") -> int | None:
    """A field with a whole number that is not negative."""
    value = given.get(name)
    if value is None:
        return default
    try:
        number = int(str(value))
    except ValueError:
        number = -1
    if number < 0:
        raise SpecificationError(f"{place}.{name}".lstrip("."), f"{value!r} is not a whole number from 0")
    return number


def read_flag(given: dict[str, Any], name: str, default: bool = False) -> bool:
    """A field that is true or false; clients also send these words as text."""
    return default if given.get(name) is None else given[name] in _TRUE
