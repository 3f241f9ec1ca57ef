"""Whether the source still has the log that a checkpoint is in.

After RESET MASTER a server uses its GTIDs again. Once the new log has passed a checkpoint, the server would accept it,
and leave out the new transactions before it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.mysql.binlog.events import Format
from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.stream import Stream
from corral.mysql.binlog.tracker import log_was_reset

if TYPE_CHECKING:
    from corral.mysql.servers import Address
    from corral.mysql.source.database import Source


def check_log_identity(source: Source, address: Address, position: Position, replica_id: int) -> None:
    """Raises ReplicationError. After a failover only the GTIDs count, because the new source has its own files."""
    if not position.file_created or position.server != source.server.identity:
        return
    if position.file in source.log_files():
        # A dump by GTIDs may begin in another file.
        with Stream(address, Position.without_gtids(position.file, 4, position.server), replica_id) as stream:
            created = next(event.header.timestamp for event in stream if isinstance(event, Format))
        is_reset = created != position.file_created
    else:
        is_reset = source.position().place < position.place
    if is_reset:
        raise log_was_reset(position.file)
