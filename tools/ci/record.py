"""The record of each suite's last pass, in ``.ci/passed.toml``."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from tools.ci.errors import FileError

RECORD = ".ci/passed.toml"
_HEADER = "# The last pass of each suite. Only .ci/run writes this file; commit it. See CONTRIBUTING.md.\n"


@dataclass(frozen=True)
class Pass:
    """A run of a suite that has passed."""

    inputs: str
    """The hash of the suite's inputs."""
    ended: datetime
    seconds: int
    """Its duration, without the installation of its peers."""
    core_seconds: int
    """The last known duration of the core at that time, as the measure of the machine. 0 if there was none."""


def read_record(root: Path) -> dict[str, Pass]:
    """Return the passes by their suites' names. Raises FileError."""
    path = root / RECORD
    try:
        tables = tomllib.loads(path.read_text("utf-8-sig")) if path.exists() else {}
        return {name: Pass(**table) for name, table in tables.items()}
    except (tomllib.TOMLDecodeError, TypeError) as error:
        raise FileError(f"{RECORD}: {error}. After a merge, keep either side of each conflict") from None


def write_record(root: Path, passes: Mapping[str, Pass]) -> None:
    """Replace the record. Each suite has its own lines, so Git merges the passes of different suites."""
    tables = (
        f'\n[{name}]\ninputs = "{each.inputs}"\nended = {each.ended.isoformat(timespec="seconds")}\n'
        f"seconds = {each.seconds}\ncore_seconds = {each.core_seconds}\n"
        for name, each in sorted(passes.items())
    )
    unfinished = root / f"{RECORD}.new"
    unfinished.write_text(_HEADER + "".join(tables), "utf-8")
    unfinished.replace(root / RECORD)
