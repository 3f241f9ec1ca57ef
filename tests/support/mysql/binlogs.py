"""The binary logs that real servers wrote, and a reader for them that needs no server."""

from collections.abc import Iterator
from typing import Final

from corral.mysql.binlog.batches import BatchDecoder
from corral.mysql.binlog.decoder import FILE_MAGIC
from corral.mysql.binlog.events import Rows
from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.tracker import Tracker
from corral.mysql.servers import Server
from tests.support.paths import DATA

LOGS: Final = DATA / "binlogs"
KINDS: Final = ("mariadb", "mysql-8.0", "mysql-5.7")


def raw_events(kind: str) -> Iterator[bytes]:
    data = (LOGS / f"{kind}.binlog").read_bytes()
    assert data.startswith(FILE_MAGIC)
    at = len(FILE_MAGIC)
    while at < len(data):
        size = int.from_bytes(data[at + 9 : at + 13], "little")
        yield data[at : at + size]
        at += size


def followed(kind, raw, batch_bytes, *, by_gtids=True):
    """The changes with their transactions, the positions after transactions, and how many of these were in batches."""
    start = Position("", 4, "") if by_gtids else Position.without_gtids("", 4, "s")
    decoder, tracker = BatchDecoder(), Tracker(start, Server("", kind == "mariadb", "s"))
    data = b"".join((len(event) + 1).to_bytes(4, "little") + b"\0" + event for event in raw)
    found, positions, at, batched = [], [], 0, 0
    while at < len(data):
        if not tracker.is_in_transaction:
            batch, at = decoder.decode_batch(data, at, min(len(data), at + batch_bytes), by_gtids=by_gtids)
            if batch is not None:
                tracker.follow_batch(batch)
                found += [repr((origin, event)) for origin, changed in batch.transactions for event in changed]
                positions.append(tracker.position)
                batched += len(batch.transactions)
                continue
        start, at = at + 5, at + 4 + int.from_bytes(data[at : at + 3], "little")
        for event in decoder.decode(data[start:at]):
            if tracker.follow(event):
                positions.append(tracker.position)
            if isinstance(event, Rows):
                found.append(repr((tracker.transaction, event)))
    return found, positions, batched
