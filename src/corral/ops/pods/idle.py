"""A pod that is held for repairs: it has its volume and its settings, but runs no server.

The numbers of such pods are an annotation of their StatefulSet. In the pod template, they would restart all pods.
"""

from __future__ import annotations

import asyncio
import logging
import signal
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from corral.ops.container.variables import ADMIN_PORT
from corral.ops.container.volumes import path_of
from corral.ops.pods.api import KubernetesApi
from corral.ops.pods.settings import own_ordinal
from corral.ops.pods.stopping import probe
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Mapping

log = logging.getLogger(__name__)

_REASON: Final = "this pod is held idle"
_POLL_S: Final = 2.0


def is_idle(host: str) -> bool:
    """Whether the pod at an address is held. A pod without an address is not."""
    return bool(host) and probe(host, "/readyz") == _REASON


def is_held(environment: Mapping[str, str]) -> bool:
    """Whether this pod is to be idle. Without the Kubernetes API it stays as it is, also after a restart."""
    marker = path_of("tmp/idle")
    with suppress(OSError):
        if own_ordinal(environment) in KubernetesApi(environment, timeouts.query_s()).stateful_set().idle:
            marker.touch()
        else:
            marker.unlink(missing_ok=True)
    return marker.exists()


async def stay_idle(environment: Mapping[str, str]) -> bool:
    """Respond to the kubelet's probes. Returns True when the pod is no longer held, and False after a SIGTERM."""
    # Imported here because a server starts sooner without them.
    from corral.system.host import Machine
    from corral.system.http.server import HttpRequest, HttpResponse, HttpServer

    async def respond(request: HttpRequest) -> HttpResponse:
        is_fine = request.path in ("/livez", "/safe-to-stop")
        return HttpResponse(
            f"{_REASON}\n".encode(), status=HTTPStatus.OK if is_fine else HTTPStatus.SERVICE_UNAVAILABLE
        )

    terminated, server = asyncio.Event(), HttpServer(respond)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
    await server.start(Machine(), None, int(ADMIN_PORT))
    log.warning("%s, until the annotation corral/idle of its StatefulSet no longer has its number", _REASON)
    try:
        while not terminated.is_set() and await asyncio.to_thread(is_held, environment):
            with suppress(TimeoutError):
                await asyncio.wait_for(terminated.wait(), _POLL_S)
    finally:
        await server.stop()
    return not terminated.is_set()
