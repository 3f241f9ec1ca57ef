"""Opens Iceberg catalogs so that a paused process or a restarted database holds up the others as little as possible."""

from __future__ import annotations

import os
import sqlite3
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from pyiceberg.catalog import load_catalog

from corral.timeline.iceberg.file_io import TableIO
from corral.timeline.storage import lock_patiently

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

LOCKED_S: Final = 30
"""How long to wait while another process commits to the SQLite catalog."""
_PROPERTIES: Final = {"py-io-impl": f"{TableIO.__module__}.{TableIO.__name__}", "pool_pre_ping": "true"}
"""Without the ping, the first request after a restart of an SQL catalog fails."""


def open_catalog(name: str | None, own_folder: Path) -> Catalog:
    """A catalog of pyiceberg's configuration, or without a name the SQLite catalog in ``own_folder``."""
    catalog = _open_own(own_folder) if name is None else _open_named(name)
    engine = getattr(catalog, "engine", None)
    if engine is not None and engine.dialect.supports_sane_rowcount:
        # A commit is one conditional UPDATE. In a transaction it would keep its lock while the process is paused.
        engine.update_execution_options(isolation_level="AUTOCOMMIT")
    return catalog


def _open_named(name: str) -> Catalog:
    with suppress(Exception):  # Another process may be creating the tables of an SQL catalog.
        return load_catalog(name, **_PROPERTIES)
    return load_catalog(name, **_PROPERTIES)


def _open_own(folder: Path) -> Catalog:
    from pyiceberg.catalog.sql import SqlCatalog

    file = folder / "catalog.db"
    uri = f"sqlite:///{quote(str(file))}?timeout={LOCKED_S}"
    if file.exists() and file.stat().st_size:
        with suppress(Exception):  # Another process may be creating its tables.
            return SqlCatalog("corral", uri=uri, **_PROPERTIES)
    folder.mkdir(parents=True, exist_ok=True)
    with lock_patiently(folder, LOCKED_S):
        return SqlCatalog("corral", uri=uri, **_PROPERTIES)


def explain_lock(error: Exception, own_folder: Path) -> str | None:
    """Who holds an SQLite catalog, if that is why a request has failed."""
    if getattr(getattr(error, "orig", None), "sqlite_errorcode", 0) & 0xFF != sqlite3.SQLITE_BUSY:
        return None
    holders = _find_lock_holders(own_folder / "catalog.db")
    holder = f"the process {' or '.join(holders)}" if holders else "another process"
    return f"{holder} keeps its SQLite catalog locked, and may be paused: continue or end that process"


def _find_lock_holders(file: Path) -> list[str]:
    """Only Linux lists them. Opening the file to ask would release the locks of this process."""
    with suppress(OSError):
        locks = [line.split() for line in Path("/proc/locks").read_text().splitlines()]
        ending = f":{file.stat().st_ino}"
        return sorted({lock[-4] for lock in locks if lock[-3].endswith(ending)} - {str(os.getpid())})
    return []
