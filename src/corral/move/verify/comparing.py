"""Compares the records of a partition in two clusters, without knowing how they were copied. This has no I/O.

The target may have more than the source: records of its own producers, and records that the source has deleted.
"""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Iterator, Sequence

    from corral.move.verify.consuming import Consumed

    Read = Callable[[], Iterator[Consumed]]

_BUCKETS: Final = 1 << 16
_RANGES_SHOWN: Final = 5


@dataclass(slots=True)
class Comparison:
    """The result for one partition."""

    records: int = 0
    """The records of the source; in a compacted topic its keys."""
    missing: list[range] = field(default_factory=list)
    """Offsets of the source whose records the target lacks, ascending."""
    extra: int = 0
    """Records that only the target has."""
    undeleted: list[int] = field(default_factory=list)
    """Offsets of the target whose keys the source has deleted, ascending."""
    replaced: int = 0
    """Keys whose newest record of the source is followed by a later one at the target."""
    overwritten: list[int] = field(default_factory=list)
    """Offsets of the target whose records a late copy has replaced, although they are newer; ascending."""
    skipped: int = 0
    """Keys that have a newer record of another writer in place of the copy."""
    duplicates: int = 0
    is_reordered: bool = False

    @property
    def missing_count(self) -> int:
        return sum(map(len, self.missing))

    def add_missing(self, offsets: Iterable[int]) -> None:
        """Add offsets in ascending order."""
        for offset in offsets:
            start = self.missing.pop().start if self.missing and self.missing[-1].stop == offset else offset
            self.missing.append(range(start, offset + 1))

    def describe_missing(self) -> str:
        """The first ranges of missing offsets."""
        texts = [f"{span[0]} to {span[-1]}" if len(span) > 1 else str(span[0]) for span in self.missing[:_RANGES_SHOWN]]
        return ", ".join(texts) + (", and more" if len(self.missing) > _RANGES_SHOWN else "")


def describe_offsets(offsets: Sequence[int]) -> str:
    """The first of these offsets."""
    return ", ".join(map(str, offsets[:_RANGES_SHOWN])) + (", and more" if len(offsets) > _RANGES_SHOWN else "")


def compare_logs(source: Read, target: Read, *, has_deleted: bool) -> Comparison:
    """Whether the target has each record of the source, once and in order.

    If it does, this takes eight bytes of memory for each record that only the target has. ``has_deleted``: the source
    has deleted its oldest records.
    """
    result = Comparison()
    extras: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))
    copies = target()
    first: Consumed | None = None
    record: Consumed | None = None

    def pass_over(copy: Consumed, *, is_older: bool) -> None:
        result.extra += 1
        # What the source has deleted may equal a record that it still has.
        if first is not None and not (has_deleted and is_older):
            extras[copy.digest % _BUCKETS].append(copy.digest)

    for record in source():
        first = first or record
        for copy in copies:
            if copy.digest == record.digest:
                break
            is_older = copy.digest == first.digest if result.records else copy.timestamp <= first.timestamp
            pass_over(copy, is_older=is_older)
        else:
            return _find_missing(source, target, has_deleted=has_deleted)
        result.records += 1
    # Only if the source ends as it begins can all its records have been matched with older ones.
    repeated = first.digest if first and record and first.digest == record.digest else None
    for copy in copies:
        pass_over(copy, is_older=copy.digest == repeated)
    if extras:
        result.duplicates = _count_among(extras, source)
        result.extra -= result.duplicates
    return result


def _count_among(buckets: dict[int, array[int]], source: Read) -> int:
    """How many of the digests belong to a record of the source. It removes those."""
    for index, bucket in buckets.items():
        buckets[index] = array("q", sorted(bucket))
    count = 0
    for record in source():
        if digests := buckets.get(record.digest % _BUCKETS):
            start, stop = bisect_left(digests, record.digest), bisect_right(digests, record.digest)
            count += stop - start
            del digests[start:stop]
    return count


def _find_missing(source: Read, target: Read, *, has_deleted: bool) -> Comparison:
    """Compare without regard to order. Memory grows with the records that have no partner yet."""
    result = Comparison()
    waiting: defaultdict[int, deque[int]] = defaultdict(deque)
    unmatched: Counter[int] = Counter()
    behind_end = Comparison()
    for record, copy in zip_longest(source(), target()):
        if copy is not None:
            if copy.digest not in waiting:
                unmatched[copy.digest] += 1
            else:
                waiting[copy.digest].popleft()
                if not waiting[copy.digest]:
                    del waiting[copy.digest]
        if record is None:
            continue
        result.records += 1
        if record.digest in unmatched:
            unmatched[record.digest] -= 1
            if not unmatched[record.digest]:
                del unmatched[record.digest]
        elif copy is None:
            behind_end.add_missing([record.offset])
        else:
            waiting[record.digest].append(record.offset)
    result.add_missing(sorted(offset for offsets in waiting.values() for offset in offsets))
    result.add_missing(offset for span in behind_end.missing for offset in span)
    result.extra = unmatched.total()
    result.is_reordered = not result.missing
    if result.is_reordered and unmatched:
        for index, record in enumerate(source()):
            count = unmatched.pop(record.digest, 0)
            # As in one pass: the source may have deleted records that equal its first one.
            result.duplicates += 0 if has_deleted and index == 0 else count
        result.extra -= result.duplicates
    return result


def compare_keys(
    source: Read,
    target: Read,
    copies: Container[int] = (),
    later: Read | None = None,
    *,
    has_expired: bool = False,
    is_unseen: Callable[[int, int], bool] = lambda *_: False,
    is_left_out: Callable[[int], bool] | None = None,
) -> Comparison:
    """Whether the target has the newest record of each key, for a compacted topic: older ones may be gone anywhere.

    The target's records at the offsets ``copies`` came from the source, so it must still have their keys. It may have
    them among the ``later`` records, which came during the comparison and let compaction remove the older ones.
    ``has_expired``: retention has deleted the source's oldest records, and so may have removed keys, too.
    ``is_unseen`` gets an offset of the target and one of the source; see :meth:`Writers.is_unseen`. With
    ``is_left_out``, a newer record of another writer can stand in for a copy. So can one with an older timestamp, if
    that function confirms for the source's offset that a run has taken the timestamp for wrong.
    """
    newest: dict[bytes, Consumed] = {}
    keyless = _Keyless()
    for each in source():
        if each.key is None:
            keyless.expect(each)
        else:
            newest[each.key] = each
    satisfied = {key for key, record in newest.items() if record.is_tombstone}
    arrived = set()
    replaced = set()
    expired_until = math.inf if has_expired else -1
    others: dict[bytes, int] = {}
    late = _LateCopies(is_unseen, is_left_out)
    for copy in target():
        key = copy.key
        if key is None:
            if keyless.match(copy):
                expired_until = min(expired_until, copy.offset)
            continue
        record = newest.get(key)
        replaced.discard(key)
        if record is not None and (
            late.needs_all or (copy.digest != record.digest and copy.timestamp >= record.timestamp)
        ):
            late.add(key, record, copy)
        if record is None and copy.is_tombstone:
            others.pop(key, None)
        elif record is None:
            others[key] = copy.offset
        elif copy.digest == record.digest:
            arrived.add(key)
            satisfied.add(key)
            # Retention has not reached what follows a record that the source still has.
            expired_until = min(expired_until, copy.offset)
        elif record.is_tombstone and copy.is_tombstone:
            satisfied.add(key)
        elif key in arrived and copy.timestamp > record.timestamp:
            # A newer value from a producer of the target.
            satisfied.add(key)
            replaced.add(key)
        else:
            satisfied.discard(key)
    skipped = late.newer.keys() - satisfied if is_left_out else set()
    satisfied |= skipped
    lacking = [record.offset for key, record in newest.items() if key not in satisfied]
    counted = sum(not record.is_tombstone or key not in satisfied for key, record in newest.items())
    absent = {key: offset for key, offset in others.items() if offset > expired_until and offset in copies}
    if absent and later is not None:
        for record in later():
            if record.key is not None:
                absent.pop(record.key, None)
    undeleted = sorted(absent.values())
    extra = len(others) - len(undeleted) + keyless.extra
    result = Comparison(counted + keyless.count, extra=extra, undeleted=undeleted, replaced=len(replaced))
    result.overwritten, result.skipped = sorted(late.overwritten.values()), len(skipped)
    result.add_missing(sorted([*lacking, *keyless.missing()]))
    return result


class _LateCopies:
    """Finds the keys whose last record at the target is a copy, although another writer has a newer one before it."""

    def __init__(self, is_unseen: Callable[[int, int], bool], is_left_out: Callable[[int], bool] | None) -> None:
        self.newer: dict[bytes, int] = {}
        """The offset of the other writer's record, while that is the last one of its key."""
        self.overwritten: dict[bytes, int] = {}
        self.needs_all = is_left_out is not None
        """Otherwise only a record that looks newer than the source's one matters."""
        self._passed: dict[bytes, int] = {}
        self._is_unseen = is_unseen
        self._is_left_out = is_left_out

    def add(self, key: bytes, newest: Consumed, record: Consumed) -> None:
        """Take the next record of the target, and the source's newest one with its key."""
        self.newer.pop(key, None)
        self.overwritten.pop(key, None)
        if record.digest == newest.digest:
            if key in self._passed:
                self.overwritten[key] = self._passed[key]
        elif (
            record.timestamp >= newest.timestamp or (self._is_left_out and self._is_left_out(newest.offset))
        ) and self._is_unseen(record.offset, newest.offset):
            self.newer[key] = self._passed[key] = record.offset
            self.needs_all = True
            if record.value_digest is not None and record.value_digest == newest.value_digest:
                del self._passed[key]


class _Keyless:
    """Records without a key, from before their topic was compacted. None replaces another, so each needs its copy."""

    def __init__(self) -> None:
        self.count = 0
        self.extra = 0
        self._waiting: defaultdict[int, list[int]] = defaultdict(list)
        self._matched: Counter[int] = Counter()

    def expect(self, record: Consumed) -> None:
        self.count += 1
        self._waiting[record.digest].append(record.offset)

    def match(self, copy: Consumed) -> bool:
        """Whether a record of the target is the copy of one that had none yet."""
        if self._matched[copy.digest] == len(self._waiting.get(copy.digest, ())):
            self.extra += 1
            return False
        self._matched[copy.digest] += 1
        return True

    def missing(self) -> Iterator[int]:
        for digest, offsets in self._waiting.items():
            yield from offsets[self._matched[digest] :]
