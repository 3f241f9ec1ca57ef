"""The registry's rules on a catalog that no store follows, for commands that only check."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

from corral.registry.registrar import Registrar

if TYPE_CHECKING:
    from corral.registry.catalog import Catalog
    from corral.registry.store import Store


def offline_registrar(catalog: Catalog, default_level: str) -> Registrar:
    """A registrar that parses and compares, and cannot register."""
    return Registrar(cast("Store", SimpleNamespace(catalog=catalog)), default_level, asyncio.to_thread)
