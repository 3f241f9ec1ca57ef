"""Triggers at the target.

What a trigger has done at the source is in the log as rows. No session can switch the target's triggers off, so one
that changes copied tables must pass over the replicator's sessions, which have the variable ``@corral_replicator``.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.findings import Finding
from corral.mysql.schema.changes import parse_statement
from corral.mysql.schema.statement_tokens import read_tokens
from corral.mysql.servers import text_literal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.mysql.schema.selection import TableName

VARIABLE: Final = "@corral_replicator"
_GUARD: Final = ("IF", "@", VARIABLE[1:].upper(), "IS", "NULL", "THEN")
_ASSIGNS: Final = re.compile(r"(SET|INTO) NEW \.|, NEW \. \S+ (: )?=|\bCALL\b")
"""In the words of a body: it sets a column of the row, or runs a procedure that may do anything."""
_WRITES: Final = ("INSERT", "UPDATE", "DELETE", "REPLACE")


def check_triggers(
    query: Callable[[str], Any], name: TableName, is_copied: Callable[[TableName], bool]
) -> Iterator[Finding]:
    """The triggers of a table of the target that the task would run. A user sees them with the privilege TRIGGER."""
    for trigger, text in query(
        "SELECT trigger_name, action_statement FROM information_schema.triggers"
        f" WHERE event_object_schema = {text_literal(name.schema)} AND event_object_table = {text_literal(name.table)}"
    ):
        body = (text or b"").decode(errors="replace")
        unguarded = _unguarded(body)
        is_harmful = unguarded is not None and _changes_copies(unguarded, name.schema, is_copied)
        if unguarded != body and not is_harmful:
            continue
        effect = "would change copied rows once more" if is_harmful else "runs for each copied change"
        yield Finding(
            is_harmful,
            f"the trigger {trigger.decode()} of {name} at the target {effect}",
            f"put its body between IF {VARIABLE} IS NULL THEN and END IF, or drop it",
        )


def _unguarded(body: str) -> str | None:
    """What runs in the replicator's sessions; None if the body uses the variable in a way that is not analysed."""
    tokens = read_tokens(body)
    words = [token.word for token in tokens]
    pairs = list(pairwise(words))
    if _GUARD[1:3] not in pairs:
        return body
    start = pairs.index(_GUARD[1:3]) - 1
    ends = [index + 1 for index, pair in enumerate(pairs) if pair == ("END", "IF")]
    if tuple(words[start : start + len(_GUARD)]) != _GUARD or not ends:
        return None
    return f"{body[: tokens[start].start]} DO 0 {body[tokens[ends[-1]].end :]}"


def _changes_copies(body: str, schema: str, is_copied: Callable[[TableName], bool]) -> bool:
    tokens = read_tokens(body)
    if not tokens or _ASSIGNS.search(" ".join(token.word or "name" for token in tokens if "'" not in token.word)):
        return True
    for index, token in enumerate(tokens[:-1]):
        # INSERT and REPLACE are also functions, and UPDATE also ends other statements.
        if token.word in _WRITES and tokens[index + 1].word != "(" and tokens[index - 1].word not in ("KEY", "FOR"):
            end = next((each.start for each in tokens[index:] if each.word == ";"), len(body))
            if any(map(is_copied, parse_statement(body[token.start : end], schema).tables)):
                return True
    return False
