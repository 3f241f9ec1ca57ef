"""Regular expressions of subscriptions, in the syntax of RE2.

RE2 takes time in proportion to the text, whatever the expression is. Python's ``re`` does not, so one client could keep
the broker busy with it.
"""

from __future__ import annotations

from collections.abc import Iterable


class InvalidPatternError(ValueError):
    """A text is not a regular expression of RE2."""


def matching_topics(pattern: str, names: Iterable[str]) -> frozenset[str]:
    """The names that the whole expression matches. Raises InvalidPatternError."""
    # Imported here because most brokers need less memory without it.
    import re2

    options = re2.Options()
    options.log_errors = False
    # This bounds the time to compile an expression. The library keeps 128 compiled ones.
    options.max_mem = 1 << 20
    try:
        compiled = re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0] if error.args else b""
        text = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise InvalidPatternError(f"the regular expression {pattern!r} is not valid: {text}") from None
    return frozenset(name for name in names if compiled.fullmatch(name))
