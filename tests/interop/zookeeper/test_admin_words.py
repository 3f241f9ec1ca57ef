"""Four letter words and admin commands answer alike on both servers, but for what depends on time and chance."""

from __future__ import annotations

import json
import socket
import struct
import urllib.request
from typing import TYPE_CHECKING, Any, Final

import pytest

from tests.support.interop.four_letter_words import keys, lines, shape, shapes
from tests.support.interop.kazoo_clients import ClientFactory, Events
from tests.support.interop.peers import SERVERS, Server, free_port
from tests.support.waiting import OUTSIDE_LIMIT_S

if TYPE_CHECKING:
    from collections.abc import Callable

WORDS: Final = (
    "ruok isro gtmk conf cons crst srst dirs dump envi hash mntr srvr stat wchs wchc wchp".split()  # noqa: SIM905
)


def monitored(answer: str) -> list[str]:
    """`keys`, without the figures for each top-level path that only Apache keeps: docs/reference/differences.md."""
    return [key for key in keys(answer) if not key.endswith(("_read_per_namespace", "_write_per_namespace"))]


def configuration(answer: str) -> dict[str, str]:
    """The pairs of ``conf``, without those that name this server's port, directories and their sizes."""
    pairs = dict(line.split("=", 1) for line in answer.splitlines())
    return {key: "…" if ("Port" in key and "Address" not in key) or "data" in key else pairs[key] for key in pairs}


COMPARED_BY: Final[dict[str, Callable[[str], object]]] = {
    "conf": configuration,
    "cons": shape,
    "dirs": shape,
    "dump": shapes,
    "envi": keys,
    "mntr": monitored,
    "srvr": shape,
    "stat": shape,
}
"""How the answers to a word are compared; all others by `lines`."""


COMMANDS: Final = (  # noqa: SIM905
    "configuration conf config connections cons dirs dump environment get_trace_mask hash initial_configuration "
    "is_read_only isro leader monitor observers ruok server_stats srvr stats system_properties voting_view "
    "watch_summary watches watches_by_path zabstate unknown"
).split()
"""Commands of the admin port."""

OPEN_MAPS: Final = ("session_id_to_ephemeral_paths", "session_id_to_watched_paths", "expiry_time_to_session_ids")


def structure(value: Any) -> Any:
    """Keys and types of an answer in JSON."""
    if isinstance(value, dict):
        return {
            key: "…" if key in OPEN_MAPS else structure(each)
            for key, each in value.items()
            if not key.endswith(("_read_per_namespace", "_write_per_namespace"))
        }
    if isinstance(value, list):
        return [structure(each) for each in value[:1]]
    if isinstance(value, bool) or value is None:
        return value
    return "number" if isinstance(value, int | float) else "text"


@pytest.fixture(scope="module")
def answers(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, str]]:
    """The answer to each word by kind of server; a client with an ephemeral and watches is connected meanwhile."""
    return {kind: ask(server(tmp_path_factory.mktemp(kind) / "data")) for kind, server in SERVERS.items()}


def ask_admin_port(port: int, command: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/commands/{command}", timeout=OUTSIDE_LIMIT_S) as response:
        assert response.headers["content-type"].partition(";")[0] == "application/json"
        return response.read().decode()


def ask(server: Server) -> dict[str, str]:
    admin_port = free_port()
    server.config |= {"admin.enableServer": "true", "admin.serverPort": admin_port, "admin.serverAddress": "127.0.0.1"}
    with server, ClientFactory(server.address) as clients:
        client = clients()
        client.create("/ephemeral", b"", ephemeral=True)
        client.create("/node", b"")
        client.get("/node", watch=Events())
        client.get_children("/node", watch=Events())
        client.exists("/missing", watch=Events())
        words = {word: server.four_letter_word(word) for word in WORDS}
        return words | {f"/{command}": ask_admin_port(admin_port, command) for command in COMMANDS}


@pytest.mark.parametrize("word", WORDS)
def test_answers_alike(answers: dict[str, dict[str, str]], word: str) -> None:
    compared = COMPARED_BY.get(word, lines)
    assert compared(answers["corral"][word]) == compared(answers["apache"][word])


@pytest.mark.parametrize("command", COMMANDS)
def test_admin_commands_answer_alike(answers: dict[str, dict[str, str]], command: str) -> None:
    ours, apaches = (json.loads(answers[kind][f"/{command}"]) for kind in ("corral", "apache"))
    assert ours["command"] == apaches["command"]
    assert ours["error"] == apaches["error"]
    if command in ("environment", "system_properties"):
        return  # facts about a JVM
    assert structure(ours) == structure(apaches)


def test_white_list(server_type: type[Server], tmp_path_factory: pytest.TempPathFactory) -> None:
    config: dict[str, str | int] = {"4lw.commands.whitelist": "isro, srvr,nonsense"}
    with server_type(tmp_path_factory.mktemp(server_type.kind) / "data", config) as server:
        assert "Mode: standalone" in server.four_letter_word("srvr")
        for word in ("ruok", "stat", "mntr", "envi"):
            answer = server.four_letter_word(word)
            assert answer == f"{word} is not executed because it is not in the whitelist.\n"


def test_trace_mask(server: Server) -> None:
    with socket.create_connection(("127.0.0.1", server.port), timeout=OUTSIDE_LIMIT_S) as connection:
        connection.sendall(b"stmk" + struct.pack("!q", 258))
        assert connection.makefile().read() == "258"
    assert server.four_letter_word("gtmk") == "258"
