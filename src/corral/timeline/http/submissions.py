"""Takes specifications of Kafka supervisors, and changes their tasks, as Druid does."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from starlette.responses import JSONResponse
from starlette.routing import Route

from corral.system.settings.redaction import redact_tree
from corral.timeline.errors import SpecificationError
from corral.timeline.http.errors import ApiError
from corral.timeline.http.queries import read_json
from corral.timeline.http.supervisors import PATH
from corral.timeline.specification.fields import Fields

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from corral.timeline.tasks.supervisors import Supervisors

_JSON: Final = "application/json"


class SubmissionRoutes:
    """Without ``supervisors`` each change is refused."""

    def __init__(self, supervisors: Supervisors | None) -> None:
        self._supervisors = supervisors

    @property
    def routes(self) -> list[Route]:
        """For Starlette."""
        if self._supervisors is None:
            return [Route(PATH, _refuse, methods=["POST"]), Route(f"{PATH}/{{rest:path}}", _refuse, methods=["POST"])]
        tasks = self._supervisors
        for_all: dict[str, Callable[[], None]] = {
            "suspendAll": tasks.suspend_all,
            "resumeAll": lambda: tasks.suspend_all(suspended=False),
            "terminateAll": tasks.terminate_all,
        }
        for_one: dict[str, Callable[[str], None]] = {
            "reset": tasks.reset,
            "taskGroups/handoff": tasks.hand_off,
            "terminate": tasks.terminate,
            "shutdown": tasks.terminate,  # the old name
        }
        return [
            Route(PATH, self._submit, methods=["POST"]),
            *(Route(f"{PATH}/{name}", _change_all(change), methods=["POST"]) for name, change in for_all.items()),
            *(Route(f"{PATH}/{{id}}/{name}", _change(change), methods=["POST"]) for name, change in for_one.items()),
            Route(f"{PATH}/{{id}}/suspend", self._suspend(suspended=True), methods=["POST"]),
            Route(f"{PATH}/{{id}}/resume", self._suspend(suspended=False), methods=["POST"]),
            Route(f"{PATH}/{{id}}/resetOffsets", self._reset_offsets, methods=["POST"]),
        ]

    async def _submit(self, request: Request) -> JSONResponse:
        assert self._supervisors is not None
        given = await _read_change(request)
        keeps_same = request.query_params.get("skipRestartIfUnmodified", "").lower() == "true"
        key = await asyncio.to_thread(self._supervisors.submit, given, keeps_same=keeps_same)
        return JSONResponse({"id": key})

    def _suspend(self, *, suspended: bool) -> Callable[[Request], Any]:
        tasks = self._supervisors
        assert tasks is not None

        async def answer(request: Request) -> JSONResponse:
            given = await asyncio.to_thread(tasks.suspend, request.path_params["id"], suspended=suspended)
            return JSONResponse(redact_tree(given))

        return answer

    async def _reset_offsets(self, request: Request) -> JSONResponse:
        assert self._supervisors is not None
        offsets = _read_offsets(await _read_change(request))
        await asyncio.to_thread(self._supervisors.reset, request.path_params["id"], offsets)
        return JSONResponse({"id": request.path_params["id"]})


def _change(change: Callable[[str], None]) -> Callable[[Request], Any]:
    async def answer(request: Request) -> JSONResponse:
        await asyncio.to_thread(change, request.path_params["id"])
        return JSONResponse({"id": request.path_params["id"]})

    return answer


def _change_all(change: Callable[[], None]) -> Callable[[Request], Any]:
    async def answer(_: Request) -> JSONResponse:
        await asyncio.to_thread(change)
        return JSONResponse({"status": "success"})

    return answer


async def _refuse(_request: Request) -> JSONResponse:
    message = "this server runs no tasks for clients: submit specifications to `corral timeline serve`"
    raise ApiError(HTTPStatus.NOT_IMPLEMENTED, message, "Unsupported operation")


async def _read_change(request: Request) -> dict[str, Any]:
    kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if kind != _JSON:
        message = f"the request needs the header Content-Type: {_JSON}"
        raise ApiError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, message, "Json parse failed")
    return await read_json(request)


def _read_offsets(given: dict[str, Any]) -> dict[str, dict[int, int]]:
    """Those of a request to continue elsewhere. Raises SpecificationError."""
    partitions = Fields(given, "", []).part("partitions")
    stream = partitions.take("stream", str)
    name = next((name for name in ("partitionOffsetMap", "partitionSequenceNumberMap") if name in partitions), None)
    places: dict[str, Any] = partitions.take(name or "partitionOffsetMap", dict)
    offsets: dict[str, dict[int, int]] = defaultdict(dict)
    for place, offset in places.items():
        # With a pattern for topics each partition is written with its topic.
        topic, _, number = place.rpartition(":")
        if not number.isdecimal() or not isinstance(offset, int) or isinstance(offset, bool) or offset < 0:
            problem = f"{place!r}: {offset!r} is not a partition and its offset"
            raise SpecificationError(partitions.at(name or ""), problem)
        offsets[topic or stream][int(number)] = offset
    if not offsets:
        raise SpecificationError(partitions.at(name or ""), "has no partitions")
    return offsets
