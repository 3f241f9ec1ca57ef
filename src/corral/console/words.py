"""The admin commands ("four letter words") of ZooKeeper's servers, answered as by their admin port."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from corral.console.errors import ConsoleError, UnavailableError
from corral.system import timeouts
from corral.system.net.address import Address
from corral.system.net.four_letter_words import send_word

if TYPE_CHECKING:
    from collections.abc import Callable
    from ssl import SSLContext

_CONNECTION: Final = re.compile(r" /(\[?[^\s\[]+):(\d+)\[\d+\]\((.*)\)")


async def ask_word(host: str, port: int, word: str, tls: SSLContext | None = None) -> str:
    """The response of a server. Raises UnavailableError, and ConsoleError if the server does not answer this word."""
    try:
        text = await send_word(Address(host, port), word, timeouts.query_s(), tls)
    except TimeoutError:
        raise UnavailableError(f"{host}:{port} does not answer") from None
    except OSError as error:
        raise UnavailableError(f"{host}:{port} cannot be reached: {error.strerror or error}") from None
    if "is not executed because it is not in the whitelist" in text:
        raise ConsoleError(f"{host}:{port} does not answer {word}: its 4lw.commands.whitelist lacks that word")
    if text.startswith("This ZooKeeper instance is not currently serving requests"):
        raise UnavailableError(f"{host}:{port} runs, but serves no clients: it has no leader")
    if not text:
        raise UnavailableError(f"{host}:{port} does not answer admin commands")
    return text


def _number(text: str) -> int | float | str:
    for kind in (int, float):
        try:
            return kind(text)
        except ValueError:
            continue
    return text


def parse_monitor(text: str) -> dict[str, Any]:
    """``mntr``: a name, a tab and a value in each line."""
    pairs = (line.split("\t", 1) for line in text.splitlines() if "\t" in line)
    return {name.removeprefix("zk_"): _number(value) for name, value in pairs}


def parse_server(text: str) -> dict[str, Any]:
    """``srvr``, which every server answers."""
    lines = dict(line.split(": ", 1) for line in text.splitlines() if ": " in line)
    latency = lines.get("Latency min/avg/max", "0/0/0").split("/")
    return {
        "version": lines.get("Zookeeper version", ""),
        "read_only": "READ-ONLY" in text,
        "node_count": int(lines.get("Node count", 0)),
        "server_stats": {
            "server_state": lines.get("Mode", ""),
            "last_processed_zxid": int(lines.get("Zxid", "0x0"), 16),
            "min_latency": _number(latency[0]),
            "avg_latency": _number(latency[1]),
            "max_latency": _number(latency[2]),
            "packets_received": int(lines.get("Received", 0)),
            "packets_sent": int(lines.get("Sent", 0)),
            "num_alive_client_connections": int(lines.get("Connections", 0)),
            "outstanding_requests": int(lines.get("Outstanding", 0)),
        },
    }


def parse_connections(text: str) -> dict[str, Any]:
    """``cons``: a connection in each line."""
    found = []
    for line in text.splitlines():
        match = _CONNECTION.match(line)
        if match is None:
            continue
        facts = dict(pair.split("=", 1) for pair in match[3].split(",") if "=" in pair)
        found.append(
            {
                "remote_socket_address": f"{match[1]}:{match[2]}",
                "session_id": int(facts.get("sid", "0x0"), 16),
                "packets_received": int(facts.get("recved", 0)),
                "packets_sent": int(facts.get("sent", 0)),
                "outstanding_requests": int(facts.get("queued", 0)),
                "last_operation": facts.get("lop", ""),
                "established": int(facts.get("est", 0)),
                "session_timeout": int(facts.get("to", 0)),
                "last_response_time": int(facts.get("lresp", 0)),
                "avg_latency": int(facts.get("avglat", 0)),
                "max_latency": int(facts.get("maxlat", 0)),
            }
        )
    return {"connections": found, "secure_connections": []}


def parse_dump(text: str) -> dict[str, Any]:
    """``dump``: the ephemeral znodes of each session."""
    _, _, ephemerals = text.partition("Sessions with Ephemerals")
    ephemerals, _, _ = ephemerals.partition("Connections dump:")
    return {"session_id_to_ephemeral_paths": _parse_lists(ephemerals.partition("\n")[2])}


def parse_watches(text: str) -> dict[str, Any]:
    """``wchc``: the watched paths of each session."""
    return {"session_id_to_watched_paths": _parse_lists(text)}


def _parse_lists(text: str) -> dict[str, list[str]]:
    """Ids of sessions, each with indented lines below it."""
    found: dict[str, list[str]] = {}
    paths: list[str] = []
    for line in text.splitlines():
        if line.startswith("\t"):
            paths.append(line[1:])
        elif line.startswith("0x"):
            paths = found.setdefault(str(int(line.rstrip(":"), 16)), [])
    return found


def _parse_sizes(text: str) -> dict[str, Any]:
    return {name: int(value) for name, value in (line.split(": ") for line in text.splitlines() if ": " in line)}


WORDS: Final[dict[str, tuple[str, Callable[[str], dict[str, Any]]]]] = {
    "monitor": ("mntr", parse_monitor),
    "server_stats": ("srvr", parse_server),
    "connections": ("cons", parse_connections),
    "dump": ("dump", parse_dump),
    "watches": ("wchc", parse_watches),
    "dirs": ("dirs", _parse_sizes),
}
"""The word for each command of the admin port, and how its response is read."""
