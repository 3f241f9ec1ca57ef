"""Chooses damage to the files of a member: a flipped bit, a lost sector, a lost end, or a lost file.

Logs lose no sectors, because a lost sector looks like a write that never finished.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.simulation.world.disk import Damage
from corral.zookeeper.storage.files import ACCEPTED_EPOCH, CURRENT_EPOCH, LINEAGE, list_logs, list_snapshots
from corral.zookeeper.storage.txnlog import LogReader
from corral.zookeeper.storage.txnlog.ending import SECTOR_BYTES

if TYPE_CHECKING:
    import random
    from collections.abc import Callable
    from pathlib import Path

_NEWEST: Final = 2
"""Only this many logs and this many snapshots are damaged, the newest: older ones are hardly ever read."""


def draw_damage(directory: Path, is_durable: Callable[[Path], bool], chance: random.Random) -> Damage | None:
    """Choose damage to synced data; None if there is none."""
    logs = [each.path for each in list_logs(directory)[-_NEWEST:]]
    snapshots = [each.path for each in list_snapshots(directory)[-_NEWEST:]]
    files = [path for path in (*logs, *snapshots) if is_durable(path)]
    if not files:
        return None
    path = chance.choice(files)
    content = path.read_bytes()
    records = _records(path) if path in logs else [0, len(content)]
    if len(records) < 2:
        return None
    if path in logs or chance.random() < 0.5:
        offset = chance.randrange(records[0], records[-1])
        return Damage(path, offset, bytes([content[offset] ^ (1 << chance.randrange(8))]))
    sectors = [
        start
        for start in range(0, len(content) - SECTOR_BYTES + 1, SECTOR_BYTES)
        if content[start : start + SECTOR_BYTES].strip(b"\0")
    ]
    return Damage(path, chance.choice(sectors), bytes(SECTOR_BYTES)) if sectors else None


def draw_loss(directory: Path, is_durable: Callable[[Path], bool], chance: random.Random) -> Damage | None:
    """Choose a file that is removed or cut short; None if there is none."""
    newest = [each.path for files in (list_logs(directory), list_snapshots(directory)) for each in files[-_NEWEST:]]
    small = directory / chance.choice((ACCEPTED_EPOCH, CURRENT_EPOCH, LINEAGE))
    files = [path for path in (*newest, small) if path.exists() and is_durable(path)]
    if not files:
        return None
    path = chance.choice(files)
    used = 0 if path == small else len(path.read_bytes().rstrip(b"\0"))
    return Damage(path, chance.randrange(used or 1), b"", removes=chance.random() < 0.4)


def _records(log: Path) -> list[int]:
    """The offsets of all records of a log, and the end of the last one."""
    reader = LogReader(log)
    offsets = [reader.offset for _ in reader]
    assert reader.ending is not None
    return [*offsets, reader.ending.offset] if offsets else []
