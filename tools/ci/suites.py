"""The suites that ``.ci/suites.toml`` declares, and the files that are their inputs."""

from __future__ import annotations

import hashlib
import json
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import Path

DECLARATION = ".ci/suites.toml"
CORE = "core"
VERSION = "src/corral/version.py"
"""An input of every suite, so that a release makes them all due."""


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


class Suites:
    """All suites, in the order of their declaration."""

    def __init__(self, suites: Iterable[Suite]) -> None:
        self.by_name = {suite.name: suite for suite in suites}
        entries = [(entry, suite) for suite in self.by_name.values() for entry in suite.tests]
        self._longest_first = sorted(entries, key=lambda each: -len(each[0]))

    @classmethod
    def read(cls, root: Path) -> Suites:
        """Read the declaration of a checkout. An unknown key raises TypeError."""
        declared = tomllib.loads((root / DECLARATION).read_text("utf-8"))
        groups = declared.get("groups", {})

        def expand(entries: Iterable[str]) -> tuple[str, ...]:
            return tuple(each for entry in entries for each in (groups[entry[1:]] if entry[0] == "@" else [entry]))

        suites = (Suite(name, **table) for name, table in declared["suites"].items())
        return cls(
            replace(
                each,
                make=expand(each.make),
                tests=expand(each.tests),
                peers=expand(each.peers),
                guards=expand(each.guards),
            )
            for each in suites
        )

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
