"""The state records of a move: which topics it was given, how its workers are, and what it has lost. This has no I/O.

They are in the last partition of the progress topic, apart from the checkpoints, and are written without transactions.
Readers ignore records of kinds that they do not know, so a new kind needs no new version.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from corral.kafka.admin.identity import Identity
from corral.kafka.copying.inventory import is_glob
from corral.kafka.copying.move_state import TIME_RULES, Entries
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import NO_PRODUCER

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

ACCEPTED: Final = "accepted"
BINDING: Final = "identity"
COMPACTED: Final = "compacted"
CREATING: Final = "creating"
DOUBT: Final = "doubt"
ENDED: Final = "ended"
LOSS: Final = "loss"
LOST_TOPIC: Final = "lost-topic"
PATTERN: Final = "pattern"
PRODUCER: Final = "producer"
PROMOTED: Final = "promoted"
SETTINGS: Final = "settings"
STARTS: Final = "starts"
UNPROVEN: Final = "unproven"
WORKER: Final = "worker"

NEEDS_READ_COMMITTED: Final = (
    "consumers need isolation.level=read_committed there (share groups: share.isolation.level). With read_uncommitted,"
    " the default in Java, they get such records twice"
)

REPORT_S: Final = 5.0
"""How often a worker reports."""
_SILENT_S: Final = 4 * REPORT_S
"""A worker without a report for this long does not run any more."""
_SPANS_MAX: Final = 100


def state_of(state: Entries, kind: str, move: str) -> dict[tuple[str, ...], Any]:
    """The state records of one kind and one move, by the rest of their keys."""
    return {key[2:]: value for key, value in state.items() if key[:2] == (kind, move) and value is not None}


class KeptSpans(Protocol):
    """The checkpoints of a partition."""

    def kept_spans(self) -> list[range]:
        """The offsets of the first copies, as far as they are the same on both sides."""


class Binding(NamedTuple):
    """The two topics that the checkpoints of a move belong to."""

    source: Identity = Identity(None, None)
    target: Identity = Identity(None, None)


def binding_of(state: Entries, move: str, topic: str) -> Binding | None:
    """None if the move has not begun with the topic, or an earlier release has."""
    value = state.get((BINDING, move, topic))
    return None if value is None else Binding(Identity(*value["source"]), Identity(*value["target"]))


class Report(NamedTuple):
    """How a worker is."""

    slots: Sequence[int]
    rates: Mapping[str, float]
    """Records a second, by topic."""
    problems: Sequence[str]
    patterns: Sequence[str]
    """The topics that it copies, as names or patterns."""


def reports_in(state: Entries, move: str, now_ms: int) -> list[Report]:
    """The reports of workers that run."""
    since_ms = now_ms - _SILENT_S * 1000
    return [
        Report(value["slots"], value["rates"], value["problems"], value.get("patterns", ()))
        for value in state_of(state, WORKER, move).values()
        if value["at_ms"] >= since_ms
    ]


def patterns_in(state: Entries, move: str) -> set[str]:
    """The names and patterns of topics that the runs of a move were given."""
    # Older versions did not store their patterns, but the settings of each topic.
    stored = {pattern for kind in (PATTERN, SETTINGS) for (pattern,) in state_of(state, kind, move)}
    return stored | {
        pattern for report in state_of(state, WORKER, move).values() for pattern in report.get("patterns", ())
    }


def _matching(topics: Iterable[str], patterns: Collection[str]) -> list[str]:
    globs = list(filter(is_glob, patterns))
    return [topic for topic in topics if topic in patterns or any(fnmatchcase(topic, glob) for glob in globs)]


def is_copying(state: Entries, move: str, topics: Iterable[str], now_ms: int) -> bool:
    """Whether a worker of a move runs, and may copy one of the topics."""
    reports = reports_in(state, move, now_ms)
    # The reports of older versions have no patterns.
    if not all(report.patterns for report in reports):
        return True
    return bool(reports and _matching(topics, patterns_in(state, move)))


def topics_of_move(state: Entries, move: str, topics: Sequence[str]) -> list[str]:
    """Those of the source's topics that a move was given. All of them, if it was given none of them."""
    return _matching(topics, patterns_in(state, move)) or list(topics)


def sources_of(state: Entries, move: str) -> set[str | None]:
    """The ids of the clusters that a move has copied from."""
    return {value["from"] for key, value in state.items() if key[0] == PRODUCER and value["move"] == move}


def copiers_of(state: Entries, move: str) -> tuple[bool, bool]:
    """Whether a move has begun to make copies that keep their offsets, and whether ordinary ones."""
    producers = {int(key[1]) for key, value in state.items() if key[0] == PRODUCER and value["move"] == move}
    return NO_PRODUCER in producers, bool(producers - {NO_PRODUCER})


def topics_given_at(state: Entries, topics: Collection[str], source_id: str | None) -> dict[str, list[str]]:
    """Those of the topics that each move from one cluster was given, even if it has not copied anything yet."""
    moves = {key[1] for key, value in state.items() if key[0] == PATTERN and value == (source_id or "")}
    moves |= {value["move"] for key, value in state.items() if key[0] == PRODUCER and value["from"] == source_id}
    return {move: _matching(topics, patterns_in(state, move)) for move in sorted(moves)}


def begun_topics(state: Entries, move: str) -> set[str]:
    """The topics that a move has begun."""
    return {topic for (topic,) in state_of(state, SETTINGS, move)}


def taken_topics(state: Entries) -> set[str]:
    """The topics that any move has begun."""
    return {key[2] for key in state if key[0] == SETTINGS}


def _claimed_topics(state: Entries, move: str) -> set[str]:
    """The topics that a move has begun, and those that it was about to create and no other move has begun.

    A run may be killed before it stores a new topic's settings. It may also fail to create the topic.
    """
    creating = {topic for kind in (TIME_RULES, CREATING) for (topic,) in state_of(state, kind, move)}
    return begun_topics(state, move) | (creating - taken_topics(state))


def open_topics(state: Entries, move: str, patterns: Collection[str]) -> set[str]:
    """The topics that a move has begun, unless they were promoted, or a run has accounted for their deletion."""
    topics = _matching(_claimed_topics(state, move), patterns)
    return {topic for topic in topics if not state.get((ENDED, move, topic))}


def ended_topics(state: Entries, move: str, patterns: Collection[str]) -> set[str]:
    """The topics that a move has begun, and that are not among :func:`open_topics`."""
    return {*_matching(begun_topics(state, move), patterns)} - open_topics(state, move, patterns)


def moves_with(state: Entries, move: str, patterns: Collection[str]) -> dict[str, Collection[str]]:
    """The patterns for this move, and for each other one the matching topics that this one has not begun.

    Some commands work without the name of the move, so it is easily left out. That must not hide a loss.
    """
    own = _claimed_topics(state, move)
    others = sorted({key[1] for key in state if key[0] in (SETTINGS, TIME_RULES, CREATING)} - {move})
    found = {other: _matching(_claimed_topics(state, other) - own, patterns) for other in others}
    return {move: patterns} | {other: topics for other, topics in found.items() if topics}


def starts_in(state: Entries, move: str) -> dict[TopicPartition, int]:
    """The offset at which a move begins in each partition. What the source had deleted by then is no loss."""
    return {
        TopicPartition(topic, index): start
        for (topic,), starts in state_of(state, STARTS, move).items()
        for index, start in enumerate(starts)
    }


def bound_starts(state: Entries, move: str) -> dict[TopicPartition, int]:
    """Those of :func:`starts_in` that are final, because a run has gone on to copy their topics."""
    return {each: start for each, start in starts_in(state, move).items() if binding_of(state, move, each.topic)}


def young_topics(state: Entries, move: str, topics: Iterable[str], source_id: str | None) -> set[str]:
    """Those of the source's topics that a move has not come across, although an earlier look would have found them."""
    given = [pattern for (pattern,), cluster in state_of(state, PATTERN, move).items() if cluster == (source_id or "")]
    # Older versions have begun topics without storing their starts.
    seen = begun_topics(state, move) | {topic for (topic,) in state_of(state, STARTS, move)}
    return set(_matching(topics, given)) - seen


def awaited_topics(
    state: Entries, move: str, patterns: Collection[str], topics: Iterable[str], source_id: str | None
) -> set[str]:
    """The :func:`young_topics` that match, unless another move takes care of them."""
    return young_topics(state, move, _matching(topics, patterns), source_id) - taken_topics(state)


def choose_starts(
    state: Entries, move: str, firsts: Mapping[TopicPartition, int], source_id: str | None
) -> dict[TopicPartition, int]:
    """As :func:`starts_in`, for these partitions of the source, given their first offsets.

    A partition that an earlier look would have found is younger than the move, so all of its offsets count.
    """
    stored = starts_in(state, move)
    watched = {topic for topic, _ in stored} | young_topics(state, move, {topic for topic, _ in firsts}, source_id)
    # A log start never goes back. So this topic has replaced one whose start a killed run has stored, but not its id.
    replaced = (each for each, first in firsts.items() if first < stored.get(each, 0))
    stored |= {each: firsts[each] for each in replaced if binding_of(state, move, each.topic) is None}
    return {each: stored.get(each, 0 if each.topic in watched else first) for each, first in firsts.items()}


class Loss(NamedTuple):
    """Offsets that the source deleted before they were copied."""

    partition: TopicPartition
    offsets: range
    kind: str = LOSS
    """LOST_TOPIC if the whole topic is gone. If no run has seen where it ended, ``offsets`` has only a start.

    DOUBT if the source has the records, but a move back cannot tell them from copies.

    UNPROVEN if they were deleted before a move back began, and may have had only copies. That is only a warning.
    """

    def key(self, kind: str, move: str) -> tuple[str, ...]:
        """Of a state record about it. The value is the offset after the lost ones."""
        return kind, move, self.partition.topic, str(self.partition.partition), str(self.offsets.start)

    def __str__(self) -> str:
        if self.kind == DOUBT:
            return (
                f"{self.partition}: the new cluster's offsets {self.offsets[0]} to {self.offsets[-1]} count as copies,"
                " and the old cluster has no originals left to prove it. If an earlier release has promoted the topic"
                " and it had transactions, the last of them may be new records that are passed over"
            )
        if self.kind == UNPROVEN:
            return (
                f"{self.partition}: the source deleted offsets {self.offsets[0]} to {self.offsets[-1]} before the move"
                " back began, and the checkpoints do not tell whether all of them were copies. If producers wrote"
                " records there, the target lacks those"
            )
        if not self.offsets:
            return (
                f"{self.partition}: the source deleted the topic, or hides it from this user, and no run saw where it"
                f" ended: any records from offset {self.offsets.start} on are lost"
            )
        what = "the topic with offsets" if self.kind == LOST_TOPIC else "offsets"
        span = f"{self.offsets[0]} to {self.offsets[-1]}"
        return f"{self.partition}: the source deleted {what} {span} before they were copied"


def losses_in(state: Entries, move: str, patterns: Collection[str], *, accepted: bool = False) -> list[Loss]:
    """What all runs of a move have lost of these topics: the losses that the user has accepted, or the others."""
    losses = [
        Loss(TopicPartition(topic, int(partition)), range(int(start), stop), kind)
        for kind in (LOSS, LOST_TOPIC, DOUBT)
        for (topic, partition, start), stop in state_of(state, kind, move).items()
    ]
    topics = set(_matching({loss.partition.topic for loss in losses}, patterns))
    return [
        loss
        for loss in losses
        if loss.partition.topic in topics and (state.get(loss.key(ACCEPTED, move)) == loss.offsets.stop) == accepted
    ]


def describe_losses(
    state: Entries,
    move: str,
    patterns: Collection[str],
    found: Iterable[Loss] = (),
    concerns: Callable[[Loss], bool] = lambda _: True,
) -> list[str]:
    """Errors for the losses that the user has not accepted, and the next step. ``found`` may have unrecorded ones."""
    recorded = {key: stop for key, stop in state.items() if key[0] in (LOSS, LOST_TOPIC) and stop is not None}
    found = [loss for loss in found if loss.kind != UNPROVEN]
    new = [loss for loss in found if recorded.get(loss.key(loss.kind, move), -1) < loss.offsets.stop and concerns(loss)]
    errors = [str(loss) for loss in (*filter(concerns, losses_in(state, move, patterns)), *new)]
    first = f"let the run with --name {move} record the loss, then " if new else ""
    step = (
        f"to go on without these records, {first}repeat `corral move run SAME_ARGUMENTS --name {move} --accept-losses`"
    )
    return [*errors, step] if errors else []


def describe_accepted(state: Entries, move: str, patterns: Collection[str]) -> list[str]:
    """Warnings for the losses that the user has accepted."""
    return [f"{loss} (accepted)" for loss in losses_in(state, move, patterns, accepted=True)]


def describe_unproven(state: Entries, move: str, patterns: Collection[str]) -> list[str]:
    """Warnings for deleted offsets that may have had only copies from the target."""
    return [
        str(Loss(TopicPartition(topic, int(partition)), range(int(start), stop), UNPROVEN))
        for (topic, partition, start), stop in state_of(state, UNPROVEN, move).items()
        if _matching([topic], patterns)
    ]


@dataclass(frozen=True, slots=True)
class Spans:
    """Some offsets of a partition. A state record must stay small, so very many spans also cover the shortest gaps."""

    bounds: tuple[int, ...] = ()
    """The first and the next offset of each span, ascending."""

    def __contains__(self, offset: object) -> bool:
        return isinstance(offset, int) and bisect_right(self.bounds, offset) % 2 == 1

    def __bool__(self) -> bool:
        return bool(self.bounds)

    def adding(self, spans: Iterable[tuple[int, int]]) -> Spans:
        """These offsets and later ones."""
        bounds = list(self.bounds)
        for start, stop in spans:
            if bounds and bounds[-1] >= start:
                bounds[-1] = stop
            elif start < stop:
                bounds += start, stop
        gaps = sorted(zip(bounds[1::2], bounds[2::2], strict=False), key=lambda gap: gap[0] - gap[1])
        covered = {bound for gap in gaps[_SPANS_MAX:] for bound in gap}
        return Spans(tuple(bound for bound in bounds if bound not in covered))


def outrun_copies(state: Entries, move: str) -> dict[TopicPartition, Spans]:
    """The target's offsets of copies after which the source has compacted records that were not copied yet.

    A tombstone may have been among those. Then the target keeps a key that the source has deleted.
    """
    return {
        TopicPartition(topic, int(partition)): Spans(tuple(bounds))
        for (topic, partition), bounds in state_of(state, COMPACTED, move).items()
    }


def suspended_rules(state: Entries, move: str) -> dict[str, dict[str, str | None]]:
    """The settings to restore for each topic that a move has created. None stands for the broker's default.

    A topic that was created to keep offsets is among them from its promotion on, when its rules apply to copies.
    """
    promoted: dict[str, dict[str, str | None]] = {topic: {} for (topic,) in state_of(state, PROMOTED, move)}
    return promoted | {topic: rules for (topic,), rules in state_of(state, TIME_RULES, move).items()}


def ordinary_topics(state: Entries, move: str) -> set[str]:
    """The topics that a move has created, unless that was to keep offsets."""
    return {topic for (topic,) in state_of(state, TIME_RULES, move).keys() - state_of(state, PROMOTED, move).keys()}


def kept_topics(state: Entries, move: str, copies: Mapping[TopicPartition, KeptSpans]) -> set[str]:
    """The topics that a move has created to keep offsets. It may have made ordinary copies of others."""
    marked = {topic for kind in (CREATING, PROMOTED) for (topic,) in state_of(state, kind, move)}
    if not copiers_of(state, move)[0]:
        return marked
    # Earlier releases have not marked their topics.
    same = {topic for (topic, _), known in copies.items() if known.kept_spans()} - ordinary_topics(state, move)
    is_marking = bool(state_of(state, CREATING, move))
    return marked | {topic for topic in same if not is_marking or binding_of(state, move, topic) is None}


def moves_of(state: Entries, topic: str) -> set[str]:
    """The moves that have begun a topic."""
    return {key[1] for key in state if key[0] == SETTINGS and key[2] == topic}


def history(state: Entries, move: str, topics: Collection[str], patterns: Collection[str], now_ms: int) -> list[str]:
    """Warnings about accepted and unproven losses, and about what earlier runs have left unfinished.

    The ``patterns`` also match topics that the source does not have any more.
    """
    warnings = [*describe_accepted(state, move, patterns), *describe_unproven(state, move, patterns)]
    if not reports_in(state, move, now_ms):
        warnings += [
            f"{topic} lacks its rules at the target ({', '.join(rules)}) because a run was killed: run it again"
            for topic, rules in suspended_rules(state, move).items()
            if rules and topic in topics
        ]
    return warnings
