"""The last result of ``corral cluster verify`` for each cluster, which the console shows.

It is a file of the user who ran the command. So the command needs no right to write in the cluster.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from corral.system.disk.filesystem import replace_file
from corral.system.user_state import state_directory

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path


def results_directory() -> Path:
    """It may not exist. Raises RuntimeError if the user has no home directory."""
    return state_directory() / "verify"


def _members(result: Mapping[str, Any]) -> set[str]:
    return _normalized((result["ensemble"] or {}).get("members", ()))


def _normalized(addresses: Collection[str]) -> set[str]:
    return {each.replace("localhost:", "127.0.0.1:") for each in addresses}


def save_result(result: Mapping[str, Any]) -> None:
    """Keep the JSON of a run that has reached a cluster. Raises OSError, DiskError, RuntimeError."""
    identity = result["cluster_id"] or ",".join(sorted(_members(result)))
    if identity:
        directory = results_directory()
        directory.mkdir(parents=True, exist_ok=True)
        # The id comes from the cluster, so it is not used as a file name. The result can have keys of records.
        name = hashlib.sha256(identity.encode()).hexdigest()[:32]
        replace_file(directory / f"{name}.json", json.dumps(result).encode(), mode=0o600)


def load_result(cluster_id: str | None, members: Collection[str]) -> dict[str, Any] | None:
    """The newest result for a cluster id. Without an id, for the ensemble with one of these addresses."""
    found: list[tuple[int, dict[str, Any]]] = []
    with suppress(RuntimeError):
        for path in results_directory().glob("*.json"):
            with suppress(OSError, ValueError, KeyError, TypeError, AttributeError):
                result = json.loads(path.read_bytes())
                is_ours = result["cluster_id"] == cluster_id if cluster_id else _members(result) & _normalized(members)
                if is_ours:
                    found.append((int(result["started_ms"]), result))
    return max(found, key=lambda each: each[0])[1] if found else None
