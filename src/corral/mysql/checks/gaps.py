"""What a checkpoint stores about a setting that keeps changes out of the source's log: :attr:`Position.gap`.

Some settings may turn out to have cost the task nothing. Their number is a checksum of what must then be unchanged.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING, Final

from corral.mysql.checks.binlog import filters_changes, is_replicating, omits_updates
from corral.mysql.source.divergence import applied_only

if TYPE_CHECKING:
    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.selection import Selection
    from corral.mysql.source.database import Source

_LASTING: Final = 1
"""Only a rewind ends such a gap."""


def describe_gap(selection: Selection, source: Source, position: Position) -> int:
    """The number to store, for a source that omits changes now."""
    gap = _LASTING
    if source.variable("log_bin") != "OFF":
        if not omits_updates(source):
            gap = _of_filters(source)
        elif not filters_changes(selection, source) and _is_idle_replica(source, position):
            gap = _of_applied(source)
    return gap if position.gap in (0, gap) else _LASTING


def is_harmless(gap: int, source: Source, *, has_other_tables: bool) -> bool:
    """Whether a task has missed nothing, given that the source passes its checks now."""
    # With the same filters, that means that the task has given up the databases that they leave out.
    if has_other_tables and gap == _of_filters(source):
        return True
    return source.server.is_mariadb and gap == _of_applied(source)


def _is_idle_replica(source: Source, position: Position) -> bool:
    """A promoted replica keeps its settings until RESET SLAVE ALL."""
    if not source.server.is_mariadb or source.is_galera or is_replicating(source):
        return False
    return not applied_only(source, position)


def _of_filters(source: Source) -> int:
    return _checksum(source.binlog_status()[0][2:4])


def _of_applied(source: Source) -> int:
    return _checksum(sorted(source.query("SELECT @@GLOBAL.gtid_slave_pos")[0][0].split(b",")))


def _checksum(value: object) -> int:
    return _LASTING + 1 + zlib.crc32(repr(value).encode())
