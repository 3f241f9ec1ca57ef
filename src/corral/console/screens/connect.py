"""The screen of Kafka Connect, by its REST API (KIP-465 for the list, KIP-745 for restarts)."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from corral.console.api import api
from corral.console.audit import audit
from corral.console.errors import ConsoleError, UnavailableError
from corral.system import timeouts
from corral.system.http.client import fetch
from corral.system.http.users import Role
from corral.system.settings.redaction import redact_text, redact_url, redact_value

if TYPE_CHECKING:
    from corral.console.api import Call

_RESPONSE_BYTES_MAX: Final = 32 << 20
_ACTIONS: Final = {
    "pause": ("PUT", "pause"),
    "resume": ("PUT", "resume"),
    "restart": ("POST", "restart?includeTasks=true"),
    "restart-failed": ("POST", "restart?includeTasks=true&onlyFailed=true"),
}


async def _request(call: Call, path: str, method: str = "GET", timeout_s: float | None = None) -> dict[str, Any]:
    """The object that the worker sends. Raises ConsoleError."""
    url = call.cluster.place.kafka_connect
    if url is None:
        raise ConsoleError("no Kafka Connect worker is known: start the console with --kafka-connect")
    worker = f"Kafka Connect at {redact_url(url)}"
    try:
        response = await asyncio.to_thread(
            fetch,
            f"{url.rstrip('/')}/{path}",
            None if method == "GET" else b"",
            {"Accept": "application/json", "Content-Type": "application/json"},
            timeout_s=timeout_s or timeouts.change_s(),
            max_bytes=_RESPONSE_BYTES_MAX,
            method=method,
        )
    except OSError as error:
        raise UnavailableError(f"{worker} does not respond: {error}") from None
    try:
        content = json.loads(response.body if method == "GET" else response.body or b"{}")
    except ValueError:
        content = None
    if not response.is_success:
        reason = redact_text(str(content.get("message") or "")) if isinstance(content, dict) else None
        # The worker's 401 must not look like one of the console.
        status = HTTPStatus.NOT_FOUND if response.status == HTTPStatus.NOT_FOUND else HTTPStatus.BAD_GATEWAY
        raise ConsoleError(f"{worker} responds {response.status}: {reason or response.reason}", status)
    if not isinstance(content, dict):
        raise _not_a_worker()
    return content


def _not_a_worker() -> ConsoleError:
    return ConsoleError("what responds at --kafka-connect is not Kafka Connect 2.3 or later", HTTPStatus.BAD_GATEWAY)


def _connector_path(name: str) -> str:
    return f"connectors/{quote(name, safe='')}"


def _connector(status: dict[str, Any], *, with_traces: bool) -> dict[str, Any]:
    """Raises AttributeError, KeyError and TypeError for anything but a connector's status."""

    def instance(state: dict[str, Any]) -> dict[str, Any]:
        trace = redact_text(state.get("trace") or "") if with_traces else ""
        return {"id": state.get("id"), "state": str(state["state"]), "worker": state.get("worker_id"), "trace": trace}

    tasks = [instance(task) for task in status["tasks"]]
    return {**instance(status["connector"]), "name": str(status["name"]), "type": status.get("type"), "tasks": tasks}


async def _list(call: Call) -> object:
    connectors = await _request(call, "connectors?expand=status")
    try:
        return {"connectors": [_connector(entry["status"], with_traces=False) for entry in connectors.values()]}
    except (AttributeError, KeyError, TypeError):
        raise _not_a_worker() from None


async def _show(call: Call) -> object:
    path = _connector_path(call.parameter("name"))
    status = await _request(call, f"{path}/status")
    try:
        # A stack trace may quote a record.
        connector = _connector(status, with_traces=call.may_see_contents)
    except (AttributeError, KeyError, TypeError):
        raise _not_a_worker() from None
    # Connect sends passwords as they are, and a plug-in may have one under any name.
    if call.session.role == Role.ADMIN:
        # A worker whose brokers hang still has the status, but not the config.
        with suppress(ConsoleError):
            config = await _request(call, f"{path}/config", timeout_s=timeouts.query_s())
            connector["config"] = sorted((name, redact_value(name, str(value))) for name, value in config.items())
    return connector


async def _act(call: Call) -> None:
    given = await call.json()
    name, action = str(given["name"]), str(given["action"])
    if action not in _ACTIONS:
        raise ConsoleError(f"{action!r} is none of: {', '.join(_ACTIONS)}")
    method, path = _ACTIONS[action]
    audit(call, f"asks for {action} of the connector", name)
    await _request(call, f"{_connector_path(name)}/{path}", method)


ROUTES: Final = [
    api("{cluster}/connectors", _list),
    api("{cluster}/connector", _show),
    api("{cluster}/connector", _act, method="POST", role=Role.OPERATOR),
]
