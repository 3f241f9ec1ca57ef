"""The records of a datasource that could not be read, with the reasons."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.system.disk.filesystem import replace_file
from corral.system.errors import DirectoryInUseError
from corral.timeline.storage import lock_patiently

if TYPE_CHECKING:
    from corral.timeline.manifest import Manifest

FILE: Final = "errors.jsonl"
_SHOWN: Final = 1000
"""Characters of a record that are kept."""


class Failure(NamedTuple):
    """A record that is not in the datasource, or not completely."""

    time_ms: int
    """When it was read."""
    topic: str
    partition: int
    offset: int
    reason: str
    is_stored: bool
    """Whether the rest of the record counts."""
    record: str


def shown(value: bytes | None) -> str:
    """The beginning of a record as text."""
    text = (value or b"")[: _SHOWN * 4].decode("utf-8", "backslashreplace")
    return text if len(text) <= _SHOWN else text[:_SHOWN] + "…"


def keep(directory: Path, failures: Iterable[Failure], limit: int) -> None:
    """Add failures, and forget the oldest ones above the limit. Raises StorageError."""
    path = directory / FILE
    new = [json.dumps(failure._asdict(), ensure_ascii=False) for failure in failures]
    # Another process may share the datasource. If it is paused with the lock, the counters still have the failures.
    with suppress(DirectoryInUseError), lock_patiently(directory, name="errors.lock"):
        lines = (_lines(path) + new)[-limit:]
        replace_file(path, "".join(f"{line}\n" for line in lines).encode("utf-8", "replace"), sync=False)


def read(directory: Path, manifest: Manifest) -> list[Failure]:
    """The failures, newest last. Each record is there once, and only if the datasource has got to it."""
    found: dict[tuple[Any, ...], Failure] = {}
    for line in _lines(directory / FILE):
        try:
            failure = Failure(**json.loads(line))
        except (ValueError, TypeError):
            continue
        if failure.offset < manifest.offsets.get(failure.topic, {}).get(failure.partition, 0):
            found[failure.topic, failure.partition, failure.offset, failure.reason] = failure
    return list(found.values())


def _lines(path: Path) -> list[str]:
    try:
        return path.read_text("utf-8").split("\n")[:-1]
    except FileNotFoundError:
        return []
