"""SQL that parses the text of a time. Text that is not understood completely is null."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.timeline.columns import text

if TYPE_CHECKING:
    from collections.abc import Sequence

_OFFSET: Final = r"([Zz]|[+-]\d\d(:?\d\d)?)"
_ISO: Final = rf"\d{{4}}-\d\d?-\d\d?([T ]\d\d?:\d\d?(:\d\d?(\.\d+)?{_OFFSET}?)?)?"
"""What DuckDB's casts read correctly. They also take two-digit years, ignore trailing words, and guess at zones."""
_REWRITES: Final = (
    (r"^\s+|\s+$", ""),
    (r"^(\d{4})$", r"\1-01"),
    (r"^(\d{4}-\d\d)$", r"\1-01"),
    (r"^(\d{4})/(\d\d?)/", r"\1-\2-"),
    (r"(:\d\d),(\d)", r"\1.\2"),
    (rf"(\d{_OFFSET})\[[\w/+-]+\]$", r"\1"),
    (r" ?(UTC|GMT)$", "Z"),
    (rf" {_OFFSET}$", r"\1"),
    (rf"^([\d-]+[T ]\d\d)({_OFFSET}?)$", r"\1:00\2"),
    (rf"^([\d-]+[T ]\d\d:\d\d)({_OFFSET}?)$", r"\1:00\2"),
)
"""They complete the other forms of ISO 8601, and remove the region that Java writes after the offset."""
_ZONES: Final = {
    "UT": "+0000", "UTC": "+0000", "GMT": "+0000", "EST": "-0500", "EDT": "-0400", "MST": "-0700", "MDT": "-0600",
    "PST": "-0800", "PDT": "-0700", "CET": "+0100", "CEST": "+0200", "EET": "+0200", "EEST": "+0300", "JST": "+0900",
}  # fmt: skip
_MAIL_ZONES: Final = {"CST": "-0600", "CDT": "-0500"}
"""RFC 5322 defines these. Outside of mail they can also mean China or Cuba."""


def parse_time(source: str, pattern: str | None, zone: str | None) -> str:
    """SQL for the TIMESTAMP in UTC that the SQL ``source`` contains, or null.

    Without a ``strftime`` pattern the text is ISO 8601 or SQL's form. The zone is for texts without an offset.
    """
    if pattern is not None:
        return parse_patterns(source, [pattern], zone)
    rewritten = "written"
    for old, new in _REWRITES:
        rewritten = f"regexp_replace({rewritten}, '{old}', '{new}', 'g')"
    complete = f"CASE WHEN regexp_full_match(written, '{_ISO}') THEN written ELSE {rewritten} END"
    parsed = "CAST(TRY_CAST(iso AS TIMESTAMPTZ) AS TIMESTAMP)"
    if zone is not None:
        has_offset = f"regexp_matches(iso, ':[0-9.]+{_OFFSET}$')"
        parsed = f"CASE WHEN {has_offset} THEN {parsed} ELSE {to_utc('TRY_CAST(iso AS TIMESTAMP)', text(zone))} END"
    checked = f"CASE WHEN regexp_full_match(iso, '{_ISO}') THEN {parsed} END"
    return _let("iso", _let("written", source, complete), checked)


def parse_patterns(source: str, patterns: Sequence[str], zone: str | None) -> str:
    """Like :func:`parse_time`, with the first pattern that fits. Either all patterns have a zone, or none."""
    listed = f"[{', '.join(text(pattern.replace('%Z', '%z')) for pattern in patterns)}]"
    if "%z" not in listed:
        parsed = f"CAST(try_strptime({source}, {listed}) AS TIMESTAMP)"
        return parsed if zone is None else to_utc(parsed, text(zone))
    zones = " ".join(f"WHEN '{name}' THEN '{offset}'" for name, offset in _ZONES.items())
    in_mail = " ".join(f"WHEN '{name}' THEN '{offset}'" for name, offset in _MAIL_ZONES.items())
    word = rf"'\b({'|'.join(_ZONES | _MAIL_ZONES)})\b'"
    name = f"regexp_extract(written, {word})"
    offset = f"CASE {name} {zones} ELSE CASE WHEN written LIKE '___, %' THEN CASE {name} {in_mail} END END END"
    numeric = rf"coalesce(regexp_replace(written, {word}, {offset}), regexp_replace(written, '([\d ])Z$', '\1+0000'))"
    # The cast converts to the session's zone, which is UTC.
    return f"CAST(try_strptime({_let('written', source, numeric)}, {listed}) AS TIMESTAMP)"


def to_utc(local: str, zone: str) -> str:
    """SQL for the TIMESTAMP in UTC of a local one. Both arguments are SQL."""
    return f"(({local} AT TIME ZONE {zone}) AT TIME ZONE 'UTC')"


def _let(name: str, value: str, body: str) -> str:
    """SQL for ``body``, in which ``name`` stands for a value that is computed once."""
    return f"list_transform([{value}], lambda {name}: {body})[1]"
