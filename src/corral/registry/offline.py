"""The registry's rules on a catalog that no store follows, for commands that only check."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from corral.registry.registrar import Registrar

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.registry.catalog import Catalog
    from corral.registry.store import Store


def offline_registrar(catalog: Catalog, default_level: str) -> Registrar:
    """A registrar that parses and compares on the caller's thread, and cannot register."""

    async def call(function: Callable[..., Any], *arguments: Any) -> Any:
        return function(*arguments)

    return Registrar(cast("Store", SimpleNamespace(catalog=catalog)), default_level, call)
