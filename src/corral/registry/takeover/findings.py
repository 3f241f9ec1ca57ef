"""What the check before a takeover reports."""

from __future__ import annotations

import enum
from typing import Literal, NamedTuple


class Kind(enum.StrEnum):
    """What a finding is about. Scripts may rely on these words."""

    CONFIGURATION = "configuration"
    TOPIC = "topic"
    TRANSACTIONS = "transactions"
    KEYS = "encryption-keys"
    RECORD = "record"
    CONTEXT = "context"
    SCHEMA = "schema"
    METADATA = "metadata"
    ENCODED_METADATA = "encoded-metadata"
    RULES = "rules"
    SETTING = "setting"
    MODE = "mode"


class Finding(NamedTuple):
    """Something that would not work, or with the level ``warning`` might not."""

    kind: Kind
    problem: str
    subject: str | None = None
    version: int | None = None
    id: int | None = None
    level: Literal["error", "warning"] = "error"

    def __str__(self) -> str:
        version, number = self.version and f"version {self.version}", self.id is not None and f"id {self.id}"
        place = ", ".join(part for part in (self.subject, version, number) if part)
        return f"{self.level}: {place}{': ' * bool(place)}{self.problem}"


class Report(NamedTuple):
    """The findings, and how much was checked."""

    findings: list[Finding]
    records: int
    subjects: int
    versions: int
