"""Ordinary commands print what each release printed, and end with the same status. commands.py recorded that.

A line may gain columns at its end, an output may gain lines of the form ``name: value``, and a JSON object may gain
keys. Long sentences are for people: they may be added, and change after their third word.
Any other difference needs an entry in corrections.toml.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from tests.released.archives import RELEASES

HERE = Path(__file__).parent
CORRECTIONS = tomllib.loads((HERE / "corrections.toml").read_text("utf-8"))["correction"]
FIELD = re.compile(r"\s*[A-Za-z][\w .-]*(:| =) ")
SENTENCE = re.compile(r"[A-Z][a-z]+( \S+){7}.*[.:] ?.*")


def includes(new: object, old: object) -> bool:
    """Whether a JSON value is the old one, apart from further keys."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(key in new and includes(new[key], value) for key, value in old.items())
    if isinstance(old, list):
        return isinstance(new, list) and len(new) == len(old) and all(map(includes, new, old))
    return new == old and type(new) is type(old)


def as_json(lines: list[str]) -> list[object] | None:
    """The objects and arrays of an output that has nothing else."""
    for documents in (["\n".join(lines)], lines):
        try:
            values = list(map(json.loads, documents))
        except ValueError:
            continue
        if values and all(isinstance(value, dict | list) for value in values):
            return values
    return None


def continues(new: str, old: str) -> bool:
    """Whether a line has the cells of the old one, and perhaps more. Wider columns move cells to the right."""
    new_cells, old_cells = (re.split(r"[,;]|\s+", line.strip()) for line in (new, old))
    if SENTENCE.fullmatch(old):
        del old_cells[3:]
    return new_cells[: len(old_cells)] == old_cells


def keeps(new: list[str], old: list[str]) -> bool:
    if (values := as_json(old)) is not None:
        return includes(as_json(new), values)
    waiting = list(reversed(old))
    for line in new:
        if waiting and continues(line, waiting[-1]):
            waiting.pop()
        elif not (FIELD.match(line) or SENTENCE.fullmatch(line)):
            return False
    return not waiting


def outcomes(recorded: dict) -> dict[tuple[str, str], dict]:
    return {
        (command, output): outputs["pipe"] if outcome == "same" else outcome
        for command, outputs in recorded.items()
        for output, outcome in outputs.items()
    }


def corrected(outcome: dict, correction: dict) -> dict:
    text = "\n".join(outcome["lines"])
    for pattern, replacement in correction.get("replace", ()):
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    return {"status": correction.get("status", outcome["status"]), "lines": text.splitlines()}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_commands_of_all_releases():
    done = subprocess.run([sys.executable, HERE / "commands.py"], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert find_broken(json.loads(done.stdout)) == ""


def find_broken(printed: dict) -> str:
    current, broken, used = outcomes(printed), [], set()
    for release in RELEASES:
        recorded = outcomes(json.loads((HERE / release / "commands.json").read_text("utf-8")))
        assert len(recorded) > 90
        for (command, output), old in recorded.items():
            for index, correction in enumerate(CORRECTIONS):
                applies = release in correction["releases"] and fnmatchcase(command, correction["command"])
                if applies and (changed := corrected(old, correction)) != old:
                    old = changed
                    used.add(index)
            new = current.get((command, output), {"status": "unknown command or option", "lines": []})
            if new["status"] != old["status"] or not keeps(new["lines"], old["lines"]):
                broken += [f"corral {command}, {output}", f"{release}: status {old['status']}", *old["lines"][:30]]
                broken += [f"now: status {new['status']}", *new["lines"][:30], ""]
    broken += [f"not needed: {each}" for index, each in enumerate(CORRECTIONS) if index not in used]
    return "\n".join(broken)


TABLE = ["TOPIC  RECORDS", "a      1", "b      2"]


@pytest.mark.parametrize(
    ("old", "new", "is_kept"),
    [
        (TABLE, ["TOPIC    RECORDS  SIZE", "a        1        5", "b        2        6", "Total size: 11"], True),
        (TABLE, ["TOPIC  OFFSETS", *TABLE[1:]], False),
        (TABLE, ["TOPIC  SIZE  RECORDS", "a  5  1", "b  6  2"], False),
        (TABLE, [TABLE[0], TABLE[2], TABLE[1]], False),
        (TABLE, TABLE[:2], False),
        (TABLE, [*TABLE, "c  3"], False),
        (['{"a": [{"b": 1}]}'], ["{", '"c": 2, "a": [{"d": 3, "b": 1}]', "}"], True),
        (['{"a": 1}'], ['{"b": 1}'], False),
        (['{"a": 1}'], ['{"a": true}'], False),
        (['{"a": 1}', '{"a": 2}'], ['{"a": 2}', '{"a": 1}'], False),
        (['{"a": 1}'], ["Note: new", '{"a": 1}'], False),
    ],
)
def test_the_comparison_finds_a_change_that_breaks_scripts(old, new, is_kept):
    assert keeps(new, old) is is_kept
