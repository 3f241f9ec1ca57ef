"""What the server says about itself and about its datasources."""

from __future__ import annotations

import asyncio
import os
import platform
import resource
import sys
from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from starlette.responses import JSONResponse
from starlette.routing import Route

from corral.timeline.columns import TIME
from corral.timeline.database import readable_manifests
from corral.timeline.expressions.periods import format_instant
from corral.timeline.http.errors import ApiError
from corral.version import __version__

if TYPE_CHECKING:
    from starlette.requests import Request

    from corral.timeline.database import Database
    from corral.timeline.manifest import Manifest

_KIB: Final = 1024


class DescriptionRoutes:
    """Answers questions of dashboards and monitors."""

    def __init__(self, database: Database) -> None:
        self._database = database

    @property
    def routes(self) -> list[Route]:
        """For Starlette."""
        answers: dict[str, Callable[[Request], Any]] = {
            "/": lambda _: {"message": "Clients of Apache Druid can ask here: POST /druid/v2/sql"},
            "/status": self._status,
            "/status/health": lambda _: True,
            "/status/ready": lambda _: True,
            "/status/properties": lambda _: {"java.version": "none", "corral.version": __version__},
            "/status/selfDiscovered": lambda _: {},
            "/status/selfDiscovered/status": lambda _: {"selfDiscovered": True},
            "/druid/v2/datasources": lambda _: self._database.names(),
            "/druid/v2/datasources/{name}": self._columns,
            "/druid/v2/datasources/{name}/dimensions": lambda request: self._columns(request)["dimensions"],
            "/druid/v2/datasources/{name}/metrics": lambda request: self._columns(request)["metrics"],
            "/druid/coordinator/v1/isLeader": lambda _: {"leader": True},
            "/druid/coordinator/v1/loadstatus": lambda _: dict.fromkeys(self._database.names(), 100.0),
            "/druid/coordinator/v1/datasources": self._data_sets,
            "/druid/coordinator/v1/datasources/{name}": lambda request: self._describe(self._find(request)),
            "/druid/coordinator/v1/metadata/datasources": lambda _: self._database.names(),
        }
        return [Route(path, _answer(make), methods=["GET"]) for path, make in answers.items()]

    def _status(self, _request: Request) -> dict[str, Any]:
        total = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        # macOS counts bytes, Linux KiB.
        unit = 1 if sys.platform == "darwin" else _KIB
        used = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
        memory = {
            "maxMemory": total,
            "totalMemory": used,
            "freeMemory": max(0, total - used),
            "usedMemory": used,
            "directMemory": 0,
        }
        return {
            "version": f"corral-{__version__}",
            "python": platform.python_version(),
            "modules": [],
            "memory": memory,
        }

    def _find(self, request: Request) -> Manifest:
        name = request.path_params["name"]
        if name not in self._database.names():
            raise ApiError(HTTPStatus.NOT_FOUND, f"there is no datasource {name}")
        return self._database.manifest(name)

    def _columns(self, request: Request) -> dict[str, list[str]]:
        columns = self._find(request).columns
        return {
            "dimensions": [column.name for column in columns if column.merge is None and column.name != TIME],
            "metrics": [column.name for column in columns if column.merge is not None],
        }

    def _data_sets(self, request: Request) -> list[Any]:
        if "simple" in request.query_params or "full" in request.query_params:
            return [self._describe(manifest) for manifest in readable_manifests(self._database.catalog)]
        return self._database.names()

    def _describe(self, manifest: Manifest) -> dict[str, Any]:
        segments = manifest.segments
        size = sum(segment.size for segment in segments)
        times = {
            "minTime": format_instant(min(segment.start_ms for segment in segments)),
            "maxTime": format_instant(max(segment.end_ms for segment in segments)),
        }
        summary = {"count": len(segments), "size": size, "replicatedSize": size} | (times if segments else {})
        return {
            "name": manifest.name,
            "properties": {
                "tiers": {"_default_tier": {"size": size, "replicatedSize": size, "segmentCount": len(segments)}},
                "segments": summary,
            },
        }


def _answer(make: Callable[[Request], Any]) -> Callable[[Request], Any]:
    async def answer(request: Request) -> JSONResponse:
        # Manifests are read from the disk.
        return JSONResponse(await asyncio.to_thread(make, request))

    return answer
