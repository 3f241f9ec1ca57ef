"""Asks a server for the facts by which ``continuation`` decides."""

from __future__ import annotations

import logging
import zlib
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import pymysql

from corral.mysql.binlog.events import Format, Heartbeat, TransactionStart
from corral.mysql.binlog.gtids import parse_position
from corral.mysql.binlog.positions import Position
from corral.mysql.binlog.stream import Stream
from corral.mysql.servers import text_literal
from corral.mysql.source.continuation import (
    Domains,
    Galera,
    ServerFacts,
    has_same_name,
    is_same_server,
    may_continue,
    needs_oldest_file,
    telling_gtids,
)

if TYPE_CHECKING:
    from corral.mysql.schema.selection import Selection
    from corral.mysql.source.continuation import Resumption
    from corral.mysql.source.database import Source

NOT_IN_LOG: Final = 1236
"""The error of a server that cannot send the part of its log that is asked for."""
LASTING_GAP: Final = 1
"""The :attr:`Position.gap` that only a rewind ends."""

log = logging.getLogger("corral.replicator")


def check_continuation(source: Source, selection: Selection, checkpoint: Resumption, replica_id: int) -> Position:
    """Run :func:`may_continue` on a server, and return where to read from. Raises ReplicationError."""
    read_from, warnings = may_continue(checkpoint, read_facts(source, selection, checkpoint, replica_id))
    for warning in warnings:
        log.warning("%s", warning)
    return read_from


def is_read_from(source: Source, position: Position, replica_id: int) -> bool:
    """Run :func:`is_same_server` on a server, which may have its log switched off."""
    facts = ServerFacts(Position("", 0, "", source.server.identity), (), 0, 0, galera=_read_galera(source))
    if not has_same_name(position, facts) and source.variable("log_bin") == "ON":
        facts = _add_files(source, replace(facts, files=tuple(source.log_files())), [position], replica_id)
    return is_same_server(position, facts)


def read_facts(source: Source, selection: Selection, checkpoint: Resumption, replica_id: int) -> ServerFacts:
    """The facts that concern a checkpoint. ``replica_id`` is for short binlog dumps."""
    now_s = float(source.query("SELECT UNIX_TIMESTAMP(SYSDATE(6))")[0][0])
    facts = _add_files(source, _read_server(source, int(now_s)), checkpoint.positions, replica_id)
    start = checkpoint.read_from
    if is_same_server(start, facts) and facts.created_s.get(start.file) == facts.now_s:
        # A reset within this second would make a file with the same time.
        source.clock.sleep(1.05 - now_s % 1)
        facts = _add_files(source, _read_server(source, facts.now_s + 1), checkpoint.positions, replica_id)
    if not facts.is_mariadb or needs_oldest_file(start, facts):
        facts = replace(facts, purged=source.purged_gtids())
    if is_same_server(start, facts):
        return facts
    if needs_oldest_file(start, facts):
        oldest = {facts.files[0]: creation_time(source, facts.files[0], replica_id)}
        facts = replace(facts, created_s={**facts.created_s, **oldest})
    gtids = sorted(telling_gtids(checkpoint, facts))
    return replace(
        facts,
        galera=replace(facts.galera, shared_domain=_shared_domain(source, selection)),
        timestamps_s={gtid: _timestamp(source, facts.end, gtid, replica_id) for gtid in gtids},
    )


def read_domains(source: Source) -> Domains:
    """The GTID state of a MariaDB."""
    # A running replica logs a transaction before it counts it as applied, so that is read first.
    applied, logged = _gtids(source, "gtid_slave_pos"), _gtids(source, "gtid_binlog_state")
    filters = source.query("SHOW GLOBAL VARIABLES WHERE variable_name RLIKE '^replicate_(wild_)?(do|ignore)_'")
    return Domains(logged, applied, source.variable("log_slave_updates") == "ON", any(value for _, value in filters))


def filters_gap(source: Source) -> int:
    """The :attr:`Position.gap` for the server's ``binlog_do_db`` and ``binlog_ignore_db``."""
    return _checksum(source.binlog_status()[0][2:4])


def applied_gap(source: Source) -> int:
    """The :attr:`Position.gap` for a MariaDB replica that does not log updates, until it applies any."""
    return _checksum(sorted(source.query("SELECT @@GLOBAL.gtid_slave_pos")[0][0].split(b",")))


def creation_time(source: Source, file: str, replica_id: int) -> int:
    """When a file of the log was begun. The dump is by offset, because one by GTIDs may begin in another file."""
    with Stream(source.address, Position.without_gtids(file, 4, source.server.identity), replica_id) as stream:
        return next(event.header.timestamp for event in stream if isinstance(event, Format))


def _read_server(source: Source, now_s: int) -> ServerFacts:
    status = dict(source.query("SHOW GLOBAL STATUS WHERE variable_name IN ('Com_reset', 'Uptime')"))
    is_mariadb, end, sizes = source.server.is_mariadb, source.log_end(), source.log_files()
    return ServerFacts(
        # For the GTIDs at exactly this offset, MariaDB would read the whole file.
        end=replace(end, gtids=",".join(_gtids(source, "gtid_binlog_pos"))) if is_mariadb else end,
        files=tuple(sizes),
        sizes=sizes,
        now_s=now_s,
        started_s=now_s - int(status[b"Uptime"]),
        resets=int(status[b"Com_reset"]),
        domains=read_domains(source) if is_mariadb else None,
        galera=_read_galera(source),
        filters_gap=filters_gap(source),
        applied_gap=applied_gap(source) if is_mariadb else 0,
    )


def _add_files(source: Source, facts: ServerFacts, positions: list[Position], replica_id: int) -> ServerFacts:
    created_s, gtids_at = {}, {}
    has_other_name = not all(has_same_name(position, facts) for position in positions)
    for file, offset in [(position.file, position.offset) for position in positions if position.file in facts.files]:
        created_s[file] = creation_time(source, file, replica_id)
        if source.server.is_mariadb and has_other_name:
            ((gtids,),) = source.query(f"SELECT BINLOG_GTID_POS({text_literal(file)}, {offset})")
            if gtids is not None:
                gtids_at[file, offset] = gtids.decode()
    return replace(facts, created_s=created_s, gtids_at=gtids_at)


def _read_galera(source: Source) -> Galera:
    if not source.is_galera:
        was_node = source.variable("wsrep_on") == "ON" or source.variable("wsrep_provider") not in (None, "", "none")
        return Galera(has_node_gtids=was_node and source.variable("wsrep_gtid_mode") == "OFF")
    names = [source.variable(name) for name in ("wsrep_node_name", "hostname", "port", "datadir")]
    # MySQL's nodes differ in their server_uuid.
    node = zlib.crc32(repr(names).encode()) if source.server.is_mariadb else 0
    return Galera(is_member=True, node=node, has_node_gtids=source.has_node_gtids)


def _shared_domain(source: Source, selection: Selection) -> int | None:
    if not (source.is_galera and source.server.is_mariadb) or source.has_node_gtids:
        return None
    is_shared = all(source.engine(name) == "InnoDB" for name in source.tables(selection))
    return int(source.variable("wsrep_gtid_domain_id") or 0) if is_shared else None


def _gtids(source: Source, variable: str) -> tuple[str, ...]:
    return tuple(filter(None, source.query(f"SELECT @@GLOBAL.{variable}")[0][0].decode().split(",")))


def _checksum(value: object) -> int:
    return LASTING_GAP + 1 + zlib.crc32(repr(value).encode())


def _timestamp(source: Source, end: Position, gtid: str, replica_id: int) -> int:
    """When a transaction began on its first server; 0 if the log does not have it."""
    if not end.has(gtid, is_mariadb=source.server.is_mariadb):
        return 0
    others = parse_position(end.gtids, is_mariadb=source.server.is_mariadb)
    others.remove(gtid)
    with Stream(source.address, Position("", 4, str(others)), replica_id, is_strict=False) as stream:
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
