"""Whether the source has had the transactions that a task has copied, and has logged those that follow."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from corral.mysql.binlog.gtids import MariadbPosition

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.positions import Position
    from corral.mysql.schema.selection import Selection
    from corral.mysql.source.database import Source

log = logging.getLogger("corral.replicator")


def check_domains(
    source: Source,
    selection: Selection,
    position: Position,
    has_logged_through: Callable[[], bool],
    *,
    is_same_server: bool,
) -> None:
    """Check a checkpoint on MariaDB, which itself passes over domains that its log lacks. Raises DivergedError."""
    if not (source.server.is_mariadb and position.has_gtids):
        return
    applied, logged = _applied(source), _logged(source)
    copied = MariadbPosition(position.gtids).last_ids()
    for gtid in () if is_same_server else applied_only(source, position):
        problem = f"the source has applied transactions up to {gtid} that were not copied and that its log lacks"
        cause = _harmless_cause(source, gtid, logged)
        if cause is None or not _has_logged_since(source, copied, logged, has_logged_through):
            raise source.diverged(f"{problem}, as a replica with log_slave_updates=OFF does")
        log.warning("%s, %s. Otherwise run `verify`", problem, cause)
    # A replica that has not logged them can still go on from exactly its last ones.
    missing = [gtid for gtid in copied if gtid not in applied and not _is_among(gtid, logged)]
    unknown = [gtid for gtid in missing if _split(gtid)[0] not in {domain for domain, _ in logged}]
    if missing != unknown:
        raise source.lacks(",".join(missing))
    # The server that was read may have deleted a domain, with DELETE_DOMAIN_ID.
    if unknown and not is_same_server:
        if not _are_local(source, selection, copied, unknown):
            raise source.lacks(",".join(unknown))
        log.warning("the Galera node that was read before had transactions of its own: %s", ",".join(unknown))


def applied_only(source: Source, position: Position) -> list[str]:
    """The GTIDs in MariaDB's ``gtid_slave_pos`` that are neither in its log nor before a position."""
    # A running replica logs a transaction before it counts it as applied, so that is read first.
    applied, logged = _applied(source), _logged(source)
    return [gtid for gtid in applied if not _is_among(gtid, logged) and not position.has(gtid, is_mariadb=True)]


def has_logged(source: Source, transaction: str) -> bool:
    """Whether the source has had a transaction in its log: a GTID, or ``FILE:OFFSET``."""
    if source.server.is_mariadb and ":" not in transaction:
        # After a failover, another server may have used the same number.
        return _is_among(transaction, _logged(source))
    return source.log_end().has(transaction, is_mariadb=False)


def _harmless_cause(source: Source, gtid: str, logged: dict[tuple[int, int], int]) -> str | None:
    """Why a replica that logs its updates may have a GTID in ``gtid_slave_pos`` that its log lacks."""
    if _split(gtid)[0] not in {domain for domain, _ in logged}:
        return "probably before its log began"
    filters = source.query("SHOW GLOBAL VARIABLES WHERE variable_name RLIKE '^replicate_(wild_)?(do|ignore)_'")
    return "probably because of its replication filters" if any(value for _, value in filters) else None


def _has_logged_since(
    source: Source, copied: list[str], logged: dict[tuple[int, int], int], has_logged_through: Callable[[], bool]
) -> bool:
    """Whether the source logs what it applies, and has since the checkpoint. One from a later backup has not."""
    return (
        source.variable("log_slave_updates") == "ON"
        and all(_is_among(gtid, logged) for gtid in copied)
        and has_logged_through()
    )


def _are_local(source: Source, selection: Selection, copied: list[str], unknown: list[str]) -> bool:
    """Whether these GTIDs are of what a Galera node keeps to itself: changes of other engines than InnoDB."""
    if not source.is_galera or source.has_node_gtids:
        return False
    shared = int(source.variable("wsrep_gtid_domain_id") or 0)
    is_same_cluster = any(_split(gtid)[0] == shared for gtid in copied if gtid not in unknown)
    return is_same_cluster and all(source.engine(name) == "InnoDB" for name in source.tables(selection))


def _applied(source: Source) -> list[str]:
    return MariadbPosition(source.query("SELECT @@GLOBAL.gtid_slave_pos")[0][0].decode()).last_ids()


def _logged(source: Source) -> dict[tuple[int, int], int]:
    """The last sequence number of each domain and server."""
    state = source.query("SELECT @@GLOBAL.gtid_binlog_state")[0][0].decode()
    return {(domain, server): number for domain, server, number in map(_split, filter(None, state.split(",")))}


def _is_among(gtid: str, logged: dict[tuple[int, int], int]) -> bool:
    domain, server, number = _split(gtid)
    return number <= logged.get((domain, server), 0)


def _split(gtid: str) -> tuple[int, int, int]:
    domain, server, number = map(int, gtid.split("-"))
    return domain, server, number
