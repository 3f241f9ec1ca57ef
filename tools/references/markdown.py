"""Tables and lists in Markdown."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [" | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in row) for row in (headings, *rows)]
    header, *body = (f"| {line} |" for line in lines)
    return "\n".join([header, "|---" * len(headings) + "|", *body])


def names(items: Iterable[str]) -> str:
    """A paragraph of names in code style."""
    return paragraph(", ".join(f"`{name}`" for name in sorted(items)) + ".")


def paragraph(text: str) -> str:
    return textwrap.fill(" ".join(text.split()), 120, break_long_words=False, break_on_hyphens=False)
