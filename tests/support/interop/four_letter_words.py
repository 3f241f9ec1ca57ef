"""Compares responses to four-letter words without the numbers that vary."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass

NUMBER: Final = re.compile(r"(?<![\w.])-?\d+(?:\.\d+)?")
VARYING: Final = (
    (re.compile(r"[A-Z][a-z]{2} [A-Z][a-z]{2} \d\d \d\d:\d\d:\d\d [A-Z]+ \d{4}"), "DATE"),
    (re.compile(r"version: 3\.\d+\.\d+[^,]*, built on \d{4}-\d\d-\d\d \d\d:\d\d UTC"), "version: VERSION"),
    (re.compile(r"/127\.0\.0\.1:\d+"), "/CLIENT"),
    (re.compile(r"0x[0-9a-f]{6,}"), "0xSESSION"),
)


def without_chance(answer: str) -> str:
    for pattern, replacement in VARYING:
        answer = pattern.sub(replacement, answer)
    return answer


def shape(answer: str) -> list[str]:
    """The lines with every number blanked out."""
    return sorted(NUMBER.sub("N", line) for line in without_chance(answer).splitlines())


def shapes(answer: str) -> set[str]:
    """`shape`, for answers in which it is chance how often a line comes."""
    return set(shape(answer))


def keys(answer: str) -> list[str]:
    """What stands before the first separator of each line."""
    return sorted(re.split(r"[=\t:]", line)[0] for line in answer.splitlines())


def lines(answer: str) -> list[str]:
    """The lines in order: that of Apache's answers is the order of its hash tables."""
    return sorted(without_chance(answer).splitlines())
