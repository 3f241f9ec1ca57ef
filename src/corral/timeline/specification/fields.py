"""The fields of a specification or of a native query."""

from __future__ import annotations

from corral.system.settings import fields
from corral.timeline.errors import SpecificationError


class Fields(fields.Fields):
    """Raises SpecificationError. Druid's clients also send numbers and flags as strings."""

    @staticmethod
    def error(place: str, problem: str) -> SpecificationError:
        """See the base class."""
        return SpecificationError(place, problem)

    def count(self, name: str, default: int | None) -> int | None:
        """An integer that is not negative."""
        if (value := self.any(name)) is not None and not str(value).strip().isdecimal():
            raise self.wrong(name, f"must be an integer from 0, not {value!r}")
        return default if value is None else int(value)

    def flag(self, name: str, default: bool = False) -> bool:
        """Anything but true counts as false."""
        return self.any(name) in (True, "true") if name in self else default
