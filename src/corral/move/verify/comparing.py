"""Compares the records of a partition in two clusters, without knowing how they were copied. This has no I/O.

The target may have more than the source: records of its own producers, and records that the source has deleted.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Iterator

    from corral.move.verify.consuming import Consumed

    Read = Callable[[], Iterator[Consumed]]

_EXTRAS_MAX: Final = 1_000_000
"""At most this many different records that only the target has are searched for duplicates."""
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

    def describe_undeleted(self) -> str:
        """The first offsets of undeleted keys."""
        more = ", and more" if len(self.undeleted) > _RANGES_SHOWN else ""
        return ", ".join(map(str, self.undeleted[:_RANGES_SHOWN])) + more


def compare_logs(source: Read, target: Read, *, has_deleted: bool) -> Comparison:
    """Whether the target has each record of the source, once and in order.

    If it does, this takes one pass and constant memory. ``has_deleted``: the source has deleted its oldest records.
    """
    result = Comparison()
    extras: Counter[int] = Counter()
    copies = target()
    first_digest = None

    def pass_over(copy: Consumed) -> None:
        result.extra += 1
        # Records before the first match are older than the source's. So may be those that equal its first record.
        is_older = has_deleted and copy.digest == first_digest
        if result.records and not is_older and (len(extras) < _EXTRAS_MAX or copy.digest in extras):
            extras[copy.digest] += 1

    for record in source():
        for copy in copies:
            if copy.digest == record.digest:
                break
            pass_over(copy)
        else:
            return _find_missing(source, target, has_deleted=has_deleted)
        first_digest = first_digest if result.records else record.digest
        result.records += 1
    for copy in copies:
        pass_over(copy)
    if extras:
        result.duplicates = sum(extras.pop(record.digest, 0) for record in source())
        result.extra -= result.duplicates
    return result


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


def compare_keys(source: Read, target: Read, copies: Container[int] = (), later: Read | None = None) -> Comparison:
    """Whether the target has the newest record of each key, for a compacted topic: older ones may be gone anywhere.

    The target's records at the offsets ``copies`` came from the source, so it must still have their keys. It may have
    them among the ``later`` records, which came during the comparison and let compaction remove the older ones.
    """
    newest = {_key_of(record): record for record in source()}
    satisfied = {key for key, record in newest.items() if record.is_tombstone}
    arrived = set()
    others: dict[bytes | int, int] = {}
    for copy in target():
        key = _key_of(copy)
        record = newest.get(key)
        if record is None and copy.is_tombstone:
            others.pop(key, None)
        elif record is None:
            others[key] = copy.offset
        elif copy.digest == record.digest:
            arrived.add(key)
            satisfied.add(key)
        elif (record.is_tombstone and copy.is_tombstone) or (key in arrived and copy.timestamp > record.timestamp):
            # The latter is a newer value from a producer of the target.
            satisfied.add(key)
        else:
            satisfied.discard(key)
    lacking = sorted(record.offset for key, record in newest.items() if key not in satisfied)
    counted = sum(not record.is_tombstone or key not in satisfied for key, record in newest.items())
    absent = {key: offset for key, offset in others.items() if offset in copies}
    if absent and later is not None:
        for record in later():
            absent.pop(_key_of(record), None)
    undeleted = sorted(absent.values())
    result = Comparison(counted, extra=len(others) - len(undeleted), undeleted=undeleted)
    result.add_missing(lacking)
    return result


def _key_of(record: Consumed) -> bytes | int:
    """A record without a key stands for itself."""
    return record.digest if record.key is None else record.key
