"""Write a change of the members to the configuration files.

Names and contents are those of Apache's server (source: QuorumPeerConfig, writeDynamicConfig and editStaticConfig), so
each kind of server can start with the files of the other. Unlike Apache's server, Corral keeps comments and the order
of lines.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.system.settings.properties import parse
from corral.system.settings.sources import PREFIX
from corral.system.settings.text_files import text_bytes

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from corral.zookeeper.server.config.membership import ClientAddress

MEMBER_KEYS: Final = ("server.", "group.", "weight.")
"""The beginnings of all keys about members of the ensemble."""

_POINTER: Final = "dynamicConfigFile"
_CLIENT_KEYS: Final = frozenset({"clientPort", "clientPortAddress"})


def dynamic_file(static: Path, version: int) -> Path:
    """The file for the members of a version."""
    return static.with_name(f"{static.name}.dynamic.{version:x}")


def proposed_file(static: Path) -> Path:
    """The file for proposed members, until a quorum has agreed to them."""
    return static.with_name(f"{static.name}.dynamic.next")


def backup_file(static: Path) -> Path:
    """The copy of the file from before its server lines moved."""
    return static.with_name(f"{static.name}.bak")


def has_member_lines(content: bytes) -> bool:
    """Whether a static file has lines about members."""
    return any(key is not None and key.startswith(MEMBER_KEYS) for key, _ in _keyed_lines(content))


def pointed_at(content: bytes, dynamic: Path, *, drop_client_port: bool, client: ClientAddress | None = None) -> bytes:
    """Replace the lines about members in a static file by one that names the dynamic file.

    Args:
        content: the static file.
        dynamic: the file with the members.
        drop_client_port: whether a server line has the client port now.
        client: the client address, if no other line has it any more.
    """
    text = _without(content, lambda key: _is_replaced(key, drop_client_port))
    if client is not None:
        text += f"clientPort={client.port}\n"
        text += f"clientPortAddress={client.host}\n" if client.host is not None else ""
    return f"{text}{_POINTER}={escaped(str(dynamic))}\n".encode("latin-1")


def with_only_member(content: bytes, line: str) -> bytes:
    """Replace the lines about members in a static file by one server line, whose server stays a member."""
    text = _without(content, lambda key: key == "standaloneEnabled" or _is_replaced(key, drop_client_port=False))
    return f"{text}standaloneEnabled=false\n{escaped(line)}\n".encode("latin-1")


def _without(content: bytes, is_removed: Callable[[str], bool]) -> str:
    """The text of a static file without some keys, ready for further lines."""
    text = "".join(source for key, source in _keyed_lines(content) if key is None or not is_removed(key))
    if text and not text.endswith(("\n", "\r")):
        text += "\n"
    if text.rstrip("\r\n").endswith("\\"):
        # Our line would continue the last one.
        text += "\n"
    return text


def escaped(value: str) -> str:
    """Escape a value for a properties file."""
    return "".join("\\\\" if each == "\\" else each if " " <= each <= "~" else _unicode_escapes(each) for each in value)


def _is_replaced(key: str, drop_client_port: bool) -> bool:
    return key.startswith(MEMBER_KEYS) or key in (_POINTER, "peerType") or (drop_client_port and key in _CLIENT_KEYS)


def _keyed_lines(content: bytes) -> list[tuple[str | None, str]]:
    """The lines of a properties file, each with its key, or None for a comment."""
    lines: list[tuple[str | None, str]] = []
    for line in parse(text_bytes(content).decode("latin-1")):
        setting = line.setting()
        lines.append((setting and setting[0].strip().removeprefix(PREFIX), line.source))
    return lines


def _unicode_escapes(character: str) -> str:
    units = character.encode("utf-16-be")
    return "".join(f"\\u{units[n]:02x}{units[n + 1]:02x}" for n in range(0, len(units), 2))
