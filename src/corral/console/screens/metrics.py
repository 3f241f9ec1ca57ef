"""The series that charts draw."""

from __future__ import annotations

import time
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral.console.api import api
from corral.console.errors import ConsoleError

if TYPE_CHECKING:
    from corral.console.api import Call
    from corral.console.metrics.history import History


def history_of(call: Call, source: str, subject: str | None = None) -> History:
    """The history of one of the cluster's sources. Raises ConsoleError."""
    recorders = call.request.app.state.recorders[call.cluster.name]
    if source not in recorders:
        raise ConsoleError(f"{source!r} is not a source; there are {', '.join(recorders)}", HTTPStatus.NOT_FOUND)
    history: History = recorders[source].watch(subject)
    return history


async def _read(call: Call) -> object:
    subject = call.request.query_params.get("subject")
    since_ms = time.time_ns() // 1_000_000 - call.number("minutes", 15) * 60_000
    return history_of(call, call.parameter("source"), subject).read(since_ms, subject)


ROUTES: Final = [api("{cluster}/metrics", _read)]
