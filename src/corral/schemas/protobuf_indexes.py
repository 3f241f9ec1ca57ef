"""Which message of a Protobuf file the indexes in a record's frame mean.

Java's deserializer counts the ``message`` statements of the stored text. In protoc's descriptor, the message that a map
or a group implies has an index too. The two differ only for a nested message that follows a map or a group.
"""

from __future__ import annotations

import logging
import os
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping, Sequence

log = logging.getLogger(__name__)

Path: TypeAlias = tuple[int, ...]

COUNTING_VARIABLE: Final = "CORRAL_PROTOBUF_INDEXES"


def list_messages(
    file: Any, implied: Container[str] = (), text_orders: Mapping[str, Sequence[str]] | None = None
) -> dict[Path, str]:
    """The full names of the messages that a record can be, by their paths.

    With ``text_orders`` the paths are protoc's. For both arguments, see ``protobuf_descriptors.Builder``.
    """
    names: dict[Path, str] = {}

    def visit(messages: Any, scope: str, parent: Path) -> None:
        places = {name: index for index, name in enumerate((text_orders or {}).get(scope, ()))}
        for index, message in enumerate(messages):
            name, path = f"{scope}.{message.name}", (*parent, places.get(message.name, index))
            if not message.options.map_entry and name not in implied:
                names[path] = name[1:]
                visit(message.nested_type, name, path)

    visit(file.message_type, f".{file.package}" if file.package else "", ())
    return names


def without_entries(indexes: Mapping[Path, str]) -> dict[Path, str]:
    """The paths without the gaps that the declared entries of maps leave."""
    closed: dict[Path, Path] = {(): ()}
    children: Counter[Path] = Counter()
    for path in indexes:
        closed[path] = (*closed[path[:-1]], children[path[:-1]])
        children[path[:-1]] += 1
    return {closed[path]: name for path, name in indexes.items()}


class Locator:
    """Turns the path in a frame into Java's path. Raises ValueError if the environment names no way of counting."""

    def __init__(
        self,
        java: Mapping[Path, str],
        protoc: Mapping[Path, str],
        fits: Callable[[bytes, Path], bool],
        *,
        prefers_protoc: bool = False,
    ) -> None:
        """``fits`` tells whether a message has all fields of some data."""
        counting = os.environ.get(COUNTING_VARIABLE) or None
        if counting not in (None, "java", "protoc"):
            raise ValueError(f"{COUNTING_VARIABLE} is {counting!r}, but has to be java or protoc")
        paths = {name: path for path, name in java.items()}
        self._counting = counting
        self._java = java
        self._others = {path: paths[name] for path, name in protoc.items() if paths.get(name, path) != path}
        self._fits = fits
        self._prefers_protoc = prefers_protoc
        self._reported: set[tuple[Path, Path]] = set()

    def is_ambiguous(self, path: Path) -> bool:
        """Whether protoc gives this path to another message than Java."""
        return path in self._others

    def __call__(self, path: Path, data: bytes | None = None) -> Path:
        """Pass the ``data`` if the text may not be the one that the writer has registered. Then it can decide."""
        other = self._others.get(path)
        if other is None:
            return path
        if path not in self._java or self._counting == "protoc":
            return other
        if self._counting == "java":
            return path
        chosen, second = (other, path) if self._prefers_protoc else (path, other)
        if data is not None and not self._fits(data, chosen) and self._fits(data, second):
            chosen = second
        if (path, chosen) not in self._reported:
            self._reported.add((path, chosen))
            log.warning(
                "the Protobuf message %s is read as %s. Java means %s by it, but a writer that counts maps as messages"
                " means %s, as earlier versions of Corral did. Set %s to java or protoc to choose",
                ".".join(map(str, path)),
                self._java[chosen],
                self._java[path],
                self._java[other],
                COUNTING_VARIABLE,
            )
        return chosen
