"""Turns topics that were copied with their offsets into ordinary ones."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from corral.move.checkpoints.bindings import read_conflicts
from corral.move.client import CLIENT_ID
from corral.move.copy.fetching import find_other
from corral.move.errors import MoveError
from corral.move.inventory import change_settings, read_ends, read_topics
from corral.move.topic_settings import COPIED_BY

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.client.properties import ClientProperties


_HELD_BACK: Final = f"{CLIENT_ID}-promotion"
"""The only client that may write while the ends are compared. No client has this name, so nothing is written."""
_KNOWN_S: Final = 1.0
"""All brokers know a changed setting after this time."""


def promote_topics(
    source: ClientProperties, target: ClientProperties, move: str, patterns: Sequence[str], *, force: bool
) -> list[str]:
    """Let everybody write to the topics that match. Returns their names.

    If records are missing, nothing changes, unless it is forced. Raises ClientError, MoveError.
    """
    there = read_topics(target, patterns)
    copies = {name: topic for name, topic in there.items() if topic.all_settings.get(COPIED_BY)}
    if not force and (conflicts := read_conflicts(source, target, move, copies)):
        raise MoveError("; ".join(conflicts.values()))
    for name in copies:
        change_settings(target, name, {COPIED_BY: _HELD_BACK})
    if copies:
        time.sleep(_KNOWN_S)
    if not force:
        missing = _missing(source, target, list(copies))
        if missing:
            for name in copies:
                change_settings(target, name, {COPIED_BY: CLIENT_ID})
            raise MoveError(
                f"the target lacks records of {', '.join(missing)}: stop the producers, and wait until `status` shows"
                " no lag"
            )
    for name in copies:
        change_settings(target, name, {COPIED_BY: None})
    return sorted(copies)


def _missing(source: ClientProperties, target: ClientProperties, names: Sequence[str]) -> list[str]:
    """Topics of the source with records behind the target's end, or with an open transaction."""
    topics = read_topics(source, names).values()
    written, ends = read_ends(source, topics, committed=False), read_ends(source, topics)
    copied = read_ends(target, read_topics(target, names).values())
    return sorted(
        {
            each.topic
            for each, (first, end) in ends.items()
            if end < written[each][1]
            or find_other(source, each, max(first, copied.get(each, (0, 0))[1]), end, lambda _: False) is not None
        }
    )
