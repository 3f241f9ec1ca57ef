"""Which stored segments are a partition's log, and which offsets the store must have. No I/O.

A folder can have the segments of several clusters: each writes its own generation. From the offset of a restore on,
two clusters have different records, so each one counts the segments of the other only up to there.

The segments of one log can overlap, too. Two leaders may have copied the same records and divided them at other
offsets, and release 0.3.0 could upload one segment any number of times.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.tiers.generations import are_of_different_clusters, is_branch, may_change

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from corral.kafka.tiers.contents import Contents, StoredSegment

_UNLIMITED: Final = 1 << 63


@dataclass(frozen=True, slots=True)
class Extent:
    """What a cluster records about one remote log."""

    start: int = 0
    """Retention or a client has deleted the records before this offset. Later ones that are missing are lost."""
    start_epoch: int = -1
    """The leader epoch in which the start has last moved."""
    ends: Mapping[int, int] = field(default_factory=dict)
    """For each generation, the offset up to which its segments count. Empty until a leader has listed the store."""
    generation: int | None = None
    """The generation that this cluster writes, whose later segments count, too. None until it has one."""
    gaps: Mapping[int, int] = field(default_factory=dict)
    """First and end offsets that consumers skip: they expired before they were copied, or their loss was accepted."""
    restored_at: int = -1
    """The offset at which the log continued without producer state."""
    init_id: str = ""
    """The last ``corral tiers init`` that was applied."""

    @property
    def end(self) -> int:
        return max(self.ends.values(), default=0)

    def to_json(self) -> dict[str, Any]:
        """The content of the znode."""
        return {
            "start": self.start,
            "start_epoch": self.start_epoch,
            "ends": sorted(map(list, self.ends.items())),
            "generation": self.generation,
            "gaps": sorted(map(list, self.gaps.items())),
            "restored_at": self.restored_at,
            "init_id": self.init_id,
        }

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Extent:
        """Raises TypeError and ValueError."""
        maps: dict[str, Any] = {name: dict(fields.get(name, ())) for name in ("ends", "gaps")}
        return cls(**(fields | maps))

    def starting_at(self, offset: int) -> Extent:
        """The extent after the records before an offset are deleted."""
        start = max(self.start, offset)
        return replace(self, start=start, gaps={first: end for first, end in self.gaps.items() if end > start})

    def skip_gaps(self, offset: int, segments: Sequence[StoredSegment]) -> int:
        """Where a consumer at ``offset`` continues. Records that are stored after all are not skipped."""
        for first, end in sorted(self.gaps.items()):
            if first <= offset < end:
                stored = (each.first_offset for each in segments if each.end_offset > offset and not each.is_lost)
                offset = max(offset, min(end, next(stored, end)))
        return offset


class View(NamedTuple):
    """The contents of a folder as one cluster sees them."""

    start: int
    segments: list[StoredSegment]
    """By their first offsets."""
    expired: list[StoredSegment]
    """They end before the start, and wait for their deletion."""
    foreign: list[StoredSegment]
    """They have the records of another cluster."""


def _limits(contents: Contents, extent: Extent) -> dict[int, int]:
    if extent.ends:
        return {number: _UNLIMITED if number == extent.generation else end for number, end in extent.ends.items()}
    segments = [each for each in contents.segments if not each.is_superseded and not is_branch(each.generation)]
    generations = {0} | {segment.generation for segment in segments}
    generations |= {mark.generation for mark in contents.starts if not is_branch(mark.generation)}
    if (latest := max(generations)) in contents.bases:
        return {**contents.bases[latest], latest: _UNLIMITED}
    # By the store alone, a generation ends where a later one begins.
    return {
        number: min((segment.first_offset for segment in segments if segment.generation > number), default=_UNLIMITED)
        for number in generations
    }


def view_of(contents: Contents, extent: Extent, local_start: int = 0) -> View:
    """Sort the segments of a folder. With an empty extent, the result is the log of the latest owner."""
    limits = _limits(contents, extent)
    own: list[StoredSegment] = []
    foreign: list[StoredSegment] = []
    for segment in contents.segments:
        counts = segment.end_offset <= limits.get(segment.generation, 0) and (extent.ends or not segment.is_superseded)
        (own if counts else foreign).append(segment)
    start = extent.start
    is_owner = extent.generation is not None and not is_branch(extent.generation)
    for mark in contents.starts:
        reach = max((limit for number, limit in limits.items() if may_change(mark.generation, number)), default=0)
        if not is_owner or extent.generation == mark.generation:
            start = max(start, min(mark.offset, reach))
    if not is_owner and not any(mark.is_exact and not is_branch(mark.generation) for mark in contents.starts):
        # The owner has deleted the topic, or is an earlier version, which does not record what retention deletes.
        reach = max((limit for number, limit in limits.items() if number != extent.generation), default=0)
        start = max(start, min(own[0].first_offset if own else local_start, reach))
    kept = [segment for segment in own if segment.end_offset > start]
    return View(start, kept, [segment for segment in own if segment.end_offset <= start], foreign)


def branch_extent(contents: Contents, branch: int) -> Extent:
    """The extent with which a cluster continues a branch. It is empty, as for the owner's log, if there is none."""
    if not is_branch(branch) or branch not in contents.generations:
        return Extent()
    bases = contents.bases.get(branch, {})
    view = view_of(contents, Extent(ends={**bases, branch: 0}, generation=branch))
    end = max((segment.end_offset for segment in view.segments), default=view.start)
    return Extent(start=view.start, ends={**bases, branch: end})


def _extent_before(contents: Contents, local_start: int, generation: int) -> Extent:
    """For a cluster that has lost its metadata: of the logs that its files may continue, the one written last."""
    segments = [each for each in contents.segments if not are_of_different_clusters(each.generation, generation)]
    fitting = {each.generation for each in segments if each.first_offset < local_start <= each.end_offset}
    writes = [(each.modified_ms, each.generation) for each in segments if each.generation in fitting]
    return branch_extent(contents, max(writes)[1]) if writes else Extent()


def missing_ranges(segments: Iterable[StoredSegment], start: int, end: int) -> Iterator[tuple[int, int]]:
    """First and end offsets between ``start`` and ``end`` that cannot be read from these sorted segments."""
    for segment in segments:
        if not segment.is_lost and segment.first_offset < end:
            if segment.first_offset > start:
                yield start, segment.first_offset
            start = max(start, segment.end_offset)
    if start < end:
        yield start, end


def copied_end(segments: Iterable[StoredSegment], start: int) -> int:
    """The first offset from ``start`` on that the store lacks."""
    return next(missing_ranges(segments, start, _UNLIMITED))[0]


def find_segment(segments: Sequence[StoredSegment], offset: int) -> StoredSegment | None:
    """The last of these sorted segments from which an offset can be read."""
    for index in reversed(range(bisect_right(segments, offset, key=lambda each: each.first_offset))):
        if segments[index].end_offset > offset and not segments[index].is_lost:
            return segments[index]
    return None


def possible_duplicates(segments: Iterable[StoredSegment]) -> list[list[StoredSegment]]:
    """Groups of readable copies that may have the same batches. One that also covers a gap before them comes first.

    The order depends only on the names, so two leaders never give up each other's copy.
    """
    copies: dict[tuple[int, ...], list[StoredSegment]] = {}
    for each in segments:
        if not (each.is_lost or each.is_superseded):
            copies.setdefault((each.generation, each.epoch, each.end_offset, each.size), []).append(each)
    return [sorted(group, key=_preference) for group in copies.values() if len(group) > 1]


def _preference(segment: StoredSegment) -> tuple[int, bool, str]:
    return segment.first_offset, not segment.has_checked_timestamps, segment.name


def retained_start(segments: Sequence[StoredSegment], local_start: int, size: int) -> int:
    """The offset from which these sorted segments have at least ``size`` bytes before ``local_start``, or else 0.

    A segment that overlaps a counted one adds nothing, so that no record counts twice.
    """
    start = local_start
    for segment in reversed(segments):
        if size > 0 and segment.end_offset <= start:
            start = segment.first_offset
            size -= segment.size
    return start if size <= 0 else 0


def advanced(extent: Extent, segments: Sequence[StoredSegment], local_start: int) -> Extent:
    """Record new copies, and what has expired on the broker before it was copied.

    Local retention deletes a copied segment only after the copy is recorded. So what is missing after the recorded end
    was never stored.
    """
    gaps = {**extent.gaps, **dict(missing_ranges(segments, max(extent.start, extent.end), local_start))}
    ends = dict(extent.ends)
    if extent.generation is not None:
        ends[extent.generation] = max(extent.end, copied_end(segments, max(extent.start, local_start)))
    return replace(extent, ends=ends, gaps=gaps)


def reconciled(extent: Extent, contents: Contents, local: range, generation: int | None, init_id: str) -> Extent:
    """The extent for a leader that has the offsets ``local`` on its disk, and writes ``generation`` from now on."""
    if not extent.ends and generation and (found := _extent_before(contents, local.start, generation)).ends:
        extent = found.starting_at(extent.start)
    view = view_of(contents, extent, local.start)
    is_first = not extent.ends or (extent.generation is None and extent.restored_at < 0)
    if is_first:
        extent = replace(extent, init_id=init_id)
    if is_first or extent.generation not in (None, generation):
        # Beyond what this cluster has recorded or deleted locally, a segment may be another cluster's.
        end = local.start if is_first else max(extent.end, local.start)
        end = min(
            (each.end_offset for each in view.segments if each.first_offset < end <= each.end_offset), default=end
        )
        gaps = advanced(extent, view.segments, local.start).gaps if not is_first else {}
        ends = {number: min(limit, end) for number, limit in _limits(contents, extent).items()}
        extent = replace(extent, ends=ends, gaps=gaps, generation=None)
        # The owner's own start can be later than the local one.
        view = view if generation in ends else view_of(contents, extent, local.start)
    # After an unclean election or a lost disk, new records get offsets that were in use.
    ends = {number: min(end, local.stop) for number, end in extent.ends.items()}
    gaps = {first: min(end, local.stop) for first, end in extent.gaps.items() if first < local.stop}
    if init_id not in ("", extent.init_id):
        gaps.update(missing_ranges(view.segments, view.start, local.start))
    extent = replace(extent, start=0, ends=ends, gaps=gaps, generation=generation, init_id=init_id or extent.init_id)
    return advanced(extent.starting_at(min(view.start, local.stop)), view.segments, local.start)
