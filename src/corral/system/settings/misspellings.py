"""Unknown keys: which known key the user meant, and how to name the unknown one in a message."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

CLEARLY_MEANT: Final = 0.9
"""The similarity of keys that differ in about one letter of ten."""


def closest_key(key: str, known: Iterable[str], similarity: float) -> str | None:
    """The known key most like ``key``, if one reaches ``similarity``. Case and punctuation do not count."""
    # Imported here because only a misspelt key needs it.
    import difflib

    by_letters = {_letters(name): name for name in known}
    close = difflib.get_close_matches(_letters(key), by_letters, n=1, cutoff=similarity)
    return by_letters[close[0]] if close else None


def suggestion(name: str, known: Iterable[str]) -> str:
    """The end of a message about an unknown name: ``; did you mean …?``, or nothing."""
    import difflib

    close = difflib.get_close_matches(name, list(known), n=1)
    return f"; did you mean {close[0]}?" if close else ""


def _letters(key: str) -> str:
    return re.sub(r"[._-]", "", key.lower())


def printable_key(key: str) -> str:
    """An unknown key for a message. The rest of a private key or password whose line lacks a backslash is hidden."""
    is_name = re.fullmatch(r"[\w.-]+", key) and ("." in key or not re.search(r"[A-Z].*\d|\d.*[A-Z]", key))
    return key if is_name else "(not shown, because it may be a part of a secret)"
