"""Whether the source still has the log that a checkpoint is in.

After RESET MASTER a server uses its GTIDs again. Once the new log has passed a checkpoint, the server would accept it,
and leave out the new transactions before it. So would a Galera node that counts its GTIDs by itself.
"""

from __future__ import annotations

import logging
import time
import zlib
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import pymysql

from corral.mysql.binlog.events import Format, Heartbeat, TransactionStart
from corral.mysql.binlog.gtids import parse_position
from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.stream import Stream
from corral.mysql.binlog.tracker import log_was_reset
from corral.mysql.errors import ReplicationError
from corral.mysql.servers import text_literal

if TYPE_CHECKING:
    from corral.mysql.servers import Address
    from corral.mysql.source.database import Source

log = logging.getLogger("corral.replicator")

NOT_IN_LOG: Final = 1236
"""The error of a server that cannot send the part of its log that is asked for."""


def identify_log(source: Source, address: Address, position: Position, replica_id: int) -> Position:
    """Check a position, and add what lets the next run check it. Raises ReplicationError."""
    now_s = float(source.query("SELECT UNIX_TIMESTAMP(SYSDATE(6))")[0][0])
    status = dict(source.query("SHOW GLOBAL STATUS WHERE variable_name IN ('Com_reset', 'Uptime')"))
    created, resets = position.file_created, int(status[b"Com_reset"])
    is_in_doubt = is_unchecked = False
    is_same = is_same_server(source, address, position, replica_id)
    if not is_same and (source.has_node_gtids or (position.node and _had_node_gtids(source))):
        raise source.diverged(
            "the source is another Galera node now, and with wsrep_gtid_mode=OFF its GTIDs may be those of other"
            " transactions: use the node that was read before, if it still has its log"
        )
    if not is_same:
        # A node with the same server_id may have a file with the same name.
        created = 0 if position.server == source.server.identity else created
        # After a failover the files are others, but replicas keep the timestamps of statements.
        is_mariadb = source.server.is_mariadb
        is_known = position.latest_s and position.has_gtids and source.has_gtids
        last = parse_position(position.gtids, is_mariadb=is_mariadb).last_ids() if is_known else []
        is_reset = any(_timestamp(source, address, gtid, replica_id) > position.latest_s for gtid in last)
        is_unchecked = bool(last) and _begins_at(source, position)
        is_in_doubt = bool(last) and _is_young(source, address, position, replica_id)
    elif position.file in source.log_files():
        created = _creation_time(address, position, replica_id)
        if created == int(now_s):
            # A reset within this second would make a file with the same time.
            time.sleep(1.05 - now_s % 1)
            now_s = int(now_s) + 1
            created = _creation_time(address, position, replica_id)
        is_reset = position.file_created not in (0, created)
    else:
        is_reset = bool(created) and not _was_purged(source, position)
        has_restarted = int(now_s) - int(status[b"Uptime"]) > position.latest_s
        is_at_start = bool(created) and _begins_at(source, position)
        is_in_doubt = is_at_start and resets > (0 if has_restarted else position.resets)
        is_unchecked = is_at_start and has_restarted
    if is_reset and source.is_galera:
        raise source.diverged(
            f"the source has another log than the one whose {position.file} was read, as after a full state transfer"
            " (SST) or RESET MASTER" + ("" if source.has_node_gtids else ": use another node that has kept its log")
        )
    if is_reset:
        raise log_was_reset(position.file)
    if is_in_doubt:
        raise ReplicationError(
            "the source's log does not show whether it continues the one that was read, or has used its GTIDs again"
            f" after RESET MASTER: continue with `task rewind` to {position.gtids}, and if there was a reset, run"
            " 'corral replicator verify --repair' or take new snapshots"
        )
    if is_unchecked:
        # Each idle source looks like this once its files expire. A reset would have to end at exactly these GTIDs.
        log.warning("the source's log begins at %s. If RESET MASTER came before, run `verify`", position.gtids)
    latest_s = max(position.latest_s, int(now_s))
    return replace(position, file_created=created, latest_s=latest_s, resets=resets, node=_node(source), gap=0)


def is_same_server(source: Source, address: Address, position: Position, replica_id: int) -> bool:
    """Whether a position was read from this server."""
    if position.server != source.server.identity:
        return False
    if not (source.is_galera and position.node) or position.node == _node(source):
        return True
    # A node in a container may get another name at each start.
    return _is_same_log(source, address, position, replica_id)


def has_logged_through(source: Source, address: Address, position: Position, replica_id: int) -> bool:
    """Whether a MariaDB has logged a position's last transaction, and cannot have had other settings since."""
    now_s = int(source.query("SELECT UNIX_TIMESTAMP()")[0][0])
    started_s = now_s - int(source.query("SHOW GLOBAL STATUS LIKE 'Uptime'")[0][1])
    last = parse_position(position.gtids, is_mariadb=True).last_ids()
    logged_s = max((_timestamp(source, address, gtid, replica_id) for gtid in last), default=0)
    # Only a restart changes log_slave_updates. The server that was read may have restarted for a new server_id.
    return logged_s >= started_s or (logged_s > 0 and _is_same_log(source, address, position, replica_id))


def _is_same_log(source: Source, address: Address, position: Position, replica_id: int) -> bool:
    """Whether a MariaDB has the position's file, with the same content."""
    if position.file not in source.log_files():
        return False
    ((gtids,),) = source.query(f"SELECT BINLOG_GTID_POS({text_literal(position.file)}, {position.offset})")
    is_there = gtids is not None and {*gtids.decode().split(",")} == {*position.gtids.split(",")}
    here = replace(position, server=source.server.identity)
    return is_there and _creation_time(address, here, replica_id) == position.file_created


def _had_node_gtids(source: Source) -> bool:
    """Whether this is a Galera node that was started outside its cluster, with a log of GTIDs of its own."""
    was_node = source.variable("wsrep_on") == "ON" or source.variable("wsrep_provider") not in (None, "", "none")
    return was_node and source.variable("wsrep_gtid_mode") == "OFF"


def _node(source: Source) -> int:
    """See :attr:`Position.node`. MySQL has its ``server_uuid`` for that."""
    if not (source.is_galera and source.server.is_mariadb):
        return 0
    names = [source.variable(name) for name in ("wsrep_node_name", "hostname", "port", "datadir")]
    return zlib.crc32(repr(names).encode())


def _begins_at(source: Source, position: Position) -> bool:
    """Whether the source has purged exactly the transactions of a position, so that none of them can be checked."""
    if not (position.gtids and position.has_gtids and source.has_gtids):
        return False
    is_mariadb, purged = source.server.is_mariadb, Position("", 0, source.purged_gtids())
    return purged.has(position.gtids, is_mariadb=is_mariadb) and position.has(purged.gtids, is_mariadb=is_mariadb)


def _is_young(source: Source, address: Address, position: Position, replica_id: int) -> bool:
    """Whether the log and its first transaction are from the second of a position, in which timestamps tell nothing."""
    oldest = Position(next(iter(source.log_files())), 4, "", source.server.identity)
    if _creation_time(address, oldest, replica_id) < position.latest_s:
        return False
    last = parse_position(position.gtids, is_mariadb=source.server.is_mariadb).last_ids()
    first = (gtid.rstrip("0123456789") + "1" for gtid in last)
    return any(_timestamp(source, address, gtid, replica_id) >= position.latest_s for gtid in first)


def _creation_time(address: Address, position: Position, replica_id: int) -> int:
    """That of the position's file. A dump by GTIDs may begin in another one."""
    with Stream(address, Position.without_gtids(position.file, 4, position.server), replica_id) as stream:
        return next(event.header.timestamp for event in stream if isinstance(event, Format))


def _was_purged(source: Source, position: Position) -> bool:
    """Whether the files that the source has continue the missing file of a position."""
    if source.log_end().place < position.place:
        return False
    if not (position.has_gtids and source.has_gtids):
        # Such a position cannot be continued anyway.
        return True
    return Position("", 0, source.purged_gtids()).has(position.gtids, is_mariadb=source.server.is_mariadb)


def _timestamp(source: Source, address: Address, gtid: str, replica_id: int) -> int:
    """When a transaction began on its first server; 0 if the log does not have it."""
    end = source.position()
    if not end.has(gtid, is_mariadb=source.server.is_mariadb):
        return 0
    others = parse_position(end.gtids, is_mariadb=source.server.is_mariadb)
    others.remove(gtid)
    with Stream(address, Position("", 4, str(others)), replica_id, is_strict=False) as stream:
        events = iter(stream)
        try:
            for event in events:
                if isinstance(event, TransactionStart):
                    return min(event.header.timestamp, next(events).header.timestamp) if event.gtid == gtid else 0
                if isinstance(event, Heartbeat) and Position(event.file, event.position, "").place >= end.place:
                    break
        except pymysql.MySQLError as error:
            if error.args[0] != NOT_IN_LOG:
                raise
    return 0
