"""The suites that ``.ci/suites.toml`` declares, and the files that are their inputs."""

from __future__ import annotations

import hashlib
import json
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from tools.ci.errors import FileError

DECLARATION = ".ci/suites.toml"
CORE = "core"
VERSION = "src/corral/version.py"
"""An input of every suite, so that a release makes them all due."""
_LISTS = ("make", "tests", "peers", "guards")


@dataclass(frozen=True)
class Suite:
    """A part of the checks that can run by itself. The declaration explains the fields."""

    name: str
    make: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    peers: tuple[str, ...] = ()
    guards: tuple[str, ...] = ()
    rotates: bool = True


def covers(entry: str, path: str) -> bool:
    """Whether an entry of the declaration names a file: as its folder, its path, or a pattern with ``*``."""
    return fnmatchcase(path, entry) if "*" in entry else path == entry or (entry[-1] == "/" and path.startswith(entry))


def _make_suite(name: str, table: Mapping[str, Any], groups: Mapping[str, list[str]]) -> Suite:
    def expand(entry: str) -> list[str]:
        if entry.startswith("@") and entry[1:] not in groups:
            raise FileError(f"{DECLARATION}, suite {name}: there is no group {entry[1:]}")
        return groups[entry[1:]] if entry.startswith("@") else [entry]

    if unknown := table.keys() - {*_LISTS, "rotates"}:
        raise FileError(f"{DECLARATION}, suite {name}: unknown key {min(unknown)}")
    if wrong := [key for key in _LISTS if not isinstance(table.get(key, []), list)]:
        raise FileError(f"{DECLARATION}, suite {name}: {wrong[0]} must be a list")
    lists = {key: tuple(each for entry in table.get(key, ()) for each in expand(entry)) for key in _LISTS}
    if not lists["make"] and not lists["tests"]:
        raise FileError(f"{DECLARATION}, suite {name}: it would check nothing; give it make or tests")
    return Suite(name, rotates=table.get("rotates", True), **lists)


class Suites:
    """All suites, in the order of their declaration."""

    def __init__(self, suites: Iterable[Suite]) -> None:
        self.by_name = {suite.name: suite for suite in suites}
        entries = [(entry, suite) for suite in self.by_name.values() for entry in suite.tests]
        self._longest_first = sorted(entries, key=lambda each: -len(each[0]))

    @classmethod
    def read(cls, root: Path) -> Suites:
        """Read the declaration of a checkout. Raises FileError."""
        try:
            declared = tomllib.loads((root / DECLARATION).read_text("utf-8-sig"))
        except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
            raise FileError(f"{DECLARATION}: {error}") from None
        if unknown := declared.keys() - {"groups", "suites"}:
            raise FileError(f"{DECLARATION}: unknown table {min(unknown)}")
        return cls(_make_suite(name, table, declared.get("groups", {})) for name, table in declared["suites"].items())

    def find_owner(self, path: str) -> tuple[Suite, int] | None:
        """Find the suite whose ``tests`` name a file most exactly, and the index of that entry."""
        for entry, suite in self._longest_first:
            if covers(entry, path):
                return suite, suite.tests.index(entry)
        return None

    def list_inputs(self, files: Sequence[str]) -> dict[str, list[str]]:
        """List for each suite its own tests, the files that it guards, and the manifests of its peers."""
        owners = {path: found[0].name for path in files if (found := self.find_owner(path))}
        inputs = {}
        for name, suite in self.by_name.items():
            entries = (VERSION, *suite.guards, *(f"tools/peers/{peer}/" for peer in suite.peers))
            inputs[name] = [
                path for path in files if owners.get(path) == name or any(covers(each, path) for each in entries)
            ]
        return inputs

    def hash_inputs(self, hashes: Mapping[str, str]) -> dict[str, str]:
        """Return for each suite one hash of its inputs' paths and contents, and of its targets and peers."""
        result = {}
        for name, inputs in self.list_inputs(sorted(hashes)).items():
            suite = self.by_name[name]
            # A guarded file may become one of the suite's tests without any change of its own.
            files = [(path, hashes[path], self._is_test_of(suite, path)) for path in inputs]
            content = json.dumps([sorted(suite.make), sorted(suite.peers), files])
            result[name] = hashlib.sha256(content.encode()).hexdigest()[:32]
        return result

    def _is_test_of(self, suite: Suite, path: str) -> bool:
        found = self.find_owner(path)
        return found is not None and found[0] is suite
