"""The admin commands ("four letter words") of ZooKeeper's servers, answered as by their admin port."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError, UnavailableError
from corral.system import timeouts
from corral.system.net.address import Address
from corral.system.net.four_letter_words import send_word
from corral.system.net.word_responses import (
    READ_ONLY,
    Latency,
    is_not_serving,
    is_refused,
    parse_cons,
    parse_dirs,
    parse_dump,
    parse_mntr,
    parse_number,
    parse_srvr,
    parse_wchc,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext


async def ask_word(host: str, port: int, word: str, tls: SSLContext | None = None) -> str:
    """The response of a server. Raises UnavailableError, and ConsoleError if the server does not answer this word."""
    try:
        text = await send_word(Address(host, port), word, timeouts.query_s(), tls)
    except TimeoutError:
        raise UnavailableError(f"{host}:{port} does not answer") from None
    except OSError as error:
        raise UnavailableError(f"{host}:{port} cannot be reached: {error.strerror or error}") from None
    if is_refused(text):
        raise ConsoleError(f"{host}:{port} does not answer {word}: its 4lw.commands.whitelist lacks that word")
    if is_not_serving(text):
        raise UnavailableError(f"{host}:{port} runs, but serves no clients: it has no leader")
    if not text:
        raise UnavailableError(f"{host}:{port} does not answer admin commands")
    return text


def _monitor(text: str) -> dict[str, Any]:
    return {
        name: value if (number := parse_number(value)) is None else number for name, value in parse_mntr(text).items()
    }


def _server_stats(text: str) -> dict[str, Any]:
    stats = parse_srvr(text)
    latency = stats.latency or Latency(0, 0, 0)
    return {
        "version": stats.version or "",
        "read_only": stats.mode == READ_ONLY,
        "node_count": stats.znodes or 0,
        "server_stats": {
            "server_state": stats.mode or "",
            "last_processed_zxid": stats.zxid or 0,
            "min_latency": latency.minimum,
            "avg_latency": latency.average,
            "max_latency": latency.maximum,
            "packets_received": stats.received or 0,
            "packets_sent": stats.sent or 0,
            "num_alive_client_connections": stats.connections or 0,
            "outstanding_requests": stats.outstanding or 0,
        },
    }


def _connections(text: str) -> dict[str, Any]:
    found = [
        {
            "remote_socket_address": each.client,
            "session_id": each.session_id or 0,
            "packets_received": each.received,
            "packets_sent": each.sent,
            "outstanding_requests": each.queued,
            "last_operation": each.last_operation,
            "established": each.established_ms,
            "session_timeout": each.session_timeout_ms,
            "last_response_time": each.last_response_ms,
            "avg_latency": each.average_latency_ms or 0,
            "max_latency": each.max_latency_ms,
        }
        for each in parse_cons(text)
    ]
    return {"connections": found, "secure_connections": []}


def _dump(text: str) -> dict[str, Any]:
    return {"session_id_to_ephemeral_paths": {str(session): paths for session, paths in parse_dump(text).items()}}


def _watches(text: str) -> dict[str, Any]:
    return {"session_id_to_watched_paths": {str(session): paths for session, paths in parse_wchc(text).items()}}


WORDS: Final[dict[str, tuple[str, Callable[[str], dict[str, Any]]]]] = {
    "monitor": ("mntr", _monitor),
    "server_stats": ("srvr", _server_stats),
    "connections": ("cons", _connections),
    "dump": ("dump", _dump),
    "watches": ("wchc", _watches),
    "dirs": ("dirs", parse_dirs),
}
"""The word for each command of the admin port, and how its response is read."""
