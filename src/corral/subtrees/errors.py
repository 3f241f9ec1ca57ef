"""The exception of this package."""

from __future__ import annotations


class SubtreeError(Exception):
    """The work is not possible, or cannot be finished. The message says what is wrong, and where."""
