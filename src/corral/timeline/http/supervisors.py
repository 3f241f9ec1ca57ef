"""The tasks that fill datasources, as Druid describes its supervisors."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Protocol

from starlette.responses import JSONResponse
from starlette.routing import Route

from corral.timeline import problems
from corral.timeline.database import readable_manifests
from corral.timeline.expressions.periods import format_instant
from corral.timeline.http.errors import ApiError
from corral.timeline.storage import is_written
from corral.timeline.tasks.progress import NEW_FORMAT, SERIES

if TYPE_CHECKING:
    from starlette.requests import Request

    from corral.system.clock import Clock
    from corral.timeline.database import Database
    from corral.timeline.manifest import Manifest
    from corral.timeline.tasks.supervisor import Supervisor
    from corral.timeline.tasks.supervisors import Supervisors

PATH: Final = "/druid/indexer/v1/supervisor"
_HEALTHY: Final = frozenset(["PENDING", "RUNNING", "IDLE", "SUSPENDED"])


class RunningTask(Protocol):
    """What the server asks a task of this process."""

    @property
    def state(self) -> str: ...

    @property
    def lag(self) -> int: ...

    @property
    def name(self) -> str:
        """Of the datasource."""


class SupervisorRoutes:
    """Answers questions about the tasks of datasources."""

    def __init__(
        self, database: Database, tasks: Sequence[RunningTask], supervisors: Supervisors | None, clock: Clock
    ) -> None:
        self._database = database
        self._clock = clock
        self._tasks = tasks
        self._supervisors: Iterable[Supervisor] = supervisors or ()

    @property
    def routes(self) -> list[Route]:
        """For Starlette."""
        answers: dict[str, Callable[[Manifest], Any]] = {
            "": lambda manifest: manifest.specification,
            "/status": self._status,
            "/stats": self._statistics,
            "/parseErrors": self._problems,
            "/history": _history,
        }
        return [
            Route(PATH, self._list, methods=["GET"]),
            Route(f"{PATH}/history", self._all_histories, methods=["GET"]),
            Route(f"{PATH}/{{id}}/health", self._health, methods=["GET"]),
            *(Route(f"{PATH}/{{id}}{path}", self._answer(make), methods=["GET"]) for path, make in answers.items()),
        ]

    def _answer(self, make: Callable[[Manifest], Any]) -> Callable[[Request], Any]:
        async def answer(request: Request) -> JSONResponse:
            return JSONResponse(await asyncio.to_thread(lambda: make(self._find(request.path_params["id"]))))

        return answer

    def _manifests(self) -> list[Manifest]:
        return [each for each in readable_manifests(self._database.catalog) if each.specification]

    async def _all_histories(self, _request: Request) -> JSONResponse:
        return JSONResponse(await asyncio.to_thread(lambda: {_id(each): _history(each) for each in self._manifests()}))

    async def _list(self, request: Request) -> JSONResponse:
        def make() -> list[Any]:
            manifests = self._manifests()
            if "full" in request.query_params:
                return [self._summary(each) | {"spec": each.specification} for each in manifests]
            if request.query_params.get("state", "").lower() == "true":
                return [self._summary(each) for each in manifests]
            return [_id(each) for each in manifests]

        return JSONResponse(await asyncio.to_thread(make))

    async def _health(self, request: Request) -> JSONResponse:
        summary = await asyncio.to_thread(lambda: self._summary(self._find(request.path_params["id"])))
        status = HTTPStatus.OK if summary["healthy"] else HTTPStatus.SERVICE_UNAVAILABLE
        return JSONResponse({"healthy": summary["healthy"]}, status)

    def _find(self, key: str) -> Manifest:
        found = next((manifest for manifest in self._manifests() if _id(manifest) == key), None)
        if found is None:
            raise ApiError(HTTPStatus.NOT_FOUND, f"[{key}] does not exist: no task fills a datasource of this name")
        return found

    def _supervisor(self, manifest: Manifest) -> Supervisor | None:
        return next((each for each in self._supervisors if each.name == manifest.name), None)

    def _task(self, manifest: Manifest) -> RunningTask | None:
        task = next((task for task in self._tasks if task.name == manifest.name), None)
        return task or self._supervisor(manifest)

    def _summary(self, manifest: Manifest) -> dict[str, Any]:
        task = self._task(manifest)
        if task is not None:
            state = task.state
        else:
            # Another process may run it.
            state = "RUNNING" if is_written(self._database.directory / manifest.name) else "SUSPENDED"
        return {
            "id": _id(manifest),
            "state": state,
            "detailedState": state,
            "healthy": state in _HEALTHY,
            "suspended": state == "SUSPENDED",
        }

    def _status(self, manifest: Manifest) -> dict[str, Any]:
        task = self._task(manifest)
        supervisor = self._supervisor(manifest)
        summary = self._summary(manifest)
        offsets: Mapping[str, Mapping[int, int]] = manifest.offsets
        has_one = len(offsets) == 1
        return {
            "id": _id(manifest),
            "generationTime": format_instant(self._clock.wall_ms()),
            "payload": {
                "dataSource": manifest.name,
                "stream": ",".join(offsets),
                "partitions": sum(map(len, offsets.values())),
                "replicas": 1,
                "latestOffsets": {
                    str(partition) if has_one else f"{topic}:{partition}": offset
                    for topic, partitions in offsets.items()
                    for partition, offset in partitions.items()
                },
                "aggregateLag": None if task is None else task.lag,
                "recentErrors": [
                    {
                        "timestamp": format_instant(failure.time_ms),
                        "exceptionClass": failure.kind,
                        "message": failure.reason,
                        "streamException": failure.kind == "KafkaException",
                    }
                    for failure in (() if supervisor is None else list(supervisor.failures))
                ],
            }
            | {name: summary[name] for name in ("state", "detailedState", "healthy", "suspended")},
        }

    def _statistics(self, manifest: Manifest) -> dict[str, Any]:
        totals = {name: count for name, count in manifest.counters.items() if name not in (NEW_FORMAT, SERIES)}
        return {"0": {manifest.name: {"movingAverages": {}, "totals": {"buildSegments": totals}}}}

    def _problems(self, manifest: Manifest) -> list[dict[str, Any]]:
        found = problems.read(self._database.directory / manifest.name, manifest)
        return [
            {
                "timeOfExceptionMillis": each.time_ms,
                "errorType": "processedWithError" if each.is_stored else "unparseable",
                "input": each.record,
                "details": [f"{each.topic}-{each.partition} at offset {each.offset}: {each.reason}"],
            }
            for each in found
        ]


def _id(manifest: Manifest) -> str:
    return str(manifest.specification.get("id") or manifest.name)


def _history(manifest: Manifest) -> list[dict[str, Any]]:
    return [{"spec": manifest.specification, "version": str(manifest.version)}]
