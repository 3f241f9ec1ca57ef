"""Values that are valid, but probably not what the user means."""

from __future__ import annotations

import re


def doubt_about_path(text: str) -> str | None:
    """Why a path is probably not the one that the user means; None if it looks right.

    The path is used as it is written in any case, because data may be there already.
    """
    if has_comment(text):
        return "a comment needs a line of its own"
    if text.startswith(("'", '"')) or text.endswith(("'", '"')):
        return "quotes belong to the name"
    if text.startswith("~"):
        return "~ is not replaced by a home directory"
    if re.search(r"\$(\{|\w)", text):
        return "variables are not replaced"
    try:
        meant = text.encode("latin-1").decode("utf-8")
    except ValueError:
        return None
    return None if meant == text else f"for {meant} write its letters outside ASCII as \\uXXXX"


def has_comment(text: str) -> bool:
    """Whether there seems to be a comment after a value. In a properties file it belongs to the value."""
    return re.search(r"\s#", text) is not None


def comment_hint(text: str) -> str:
    """The end of a message about a value with a comment after it; empty for other values."""
    return "; a comment needs a line of its own" if has_comment(text) else ""
