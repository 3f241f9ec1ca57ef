"""Where a reader is in the log of a server."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from typing import Final

SKIP: Final = "skip"
"""What a person asks for in place of a position: to leave out the next transaction."""


@dataclass(frozen=True, slots=True)
class Position:
    """The end of a transaction."""

    file: str
    offset: int
    gtids: str
    """All transactions up to here, as the server shows them. They are valid on its replicas, too."""
    server: str = ""
    """The server to which file and offset belong."""
    announced: str = ""
    """A schema change that comes next in the log, and is already where the changes go: it has come from there."""

    def __str__(self) -> str:
        return f"{self.gtids} ({self.file}:{self.offset})"

    @property
    def place(self) -> tuple[int, int]:
        """Comparable with other positions in the log of the same server."""
        return int(self.file.rpartition(".")[2] or 0), self.offset

    def to_json(self) -> str:
        """The position as text."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str | bytes) -> Position:
        """Read what :meth:`to_json` has written. Raises ValueError."""
        try:
            return cls(**json.loads(text))
        except TypeError as error:
            raise ValueError(f"{text!r} is not a position: {error}") from error
