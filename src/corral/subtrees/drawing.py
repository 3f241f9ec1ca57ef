"""Draws a subtree like the Unix command ``tree``."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from corral.jute.owner import OwnerKind
from corral.jute.primitives import hex64
from corral.subtrees.paths import parent_of
from corral.subtrees.preview import preview

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.subtrees.reading import Node


@dataclass(slots=True)
class Drawing:
    """Takes the znodes of a breadth-first walk, and returns them as lines, children after their parents."""

    root: str
    children: dict[str, list[str]] = field(default_factory=dict)
    """The paths of the children of each path, sorted."""
    labels: dict[str, str] = field(default_factory=dict)

    def add(self, node: Node, *, is_cut: bool) -> None:
        """Add a znode. If it ``is_cut``, its children are not drawn but counted."""
        if node.path != self.root:
            self.children.setdefault(parent_of(node.path), []).append(node.path)
        self.labels[node.path] = label(node, is_cut=is_cut)

    def paths(self) -> Iterator[tuple[str, str]]:
        """Each path, with the branches that are drawn before its name."""
        # Without recursion, because a tree may be deeper than Python's stack.
        stack: list[tuple[str, str, str]] = [(self.root, "", "")]
        while stack:
            path, front, below = stack.pop()
            yield path, front
            children = self.children.get(path, [])
            for position in range(len(children) - 1, -1, -1):
                is_last = position == len(children) - 1
                branch, rest = ("└── ", "    ") if is_last else ("├── ", "│   ")
                stack.append((children[position], below + branch, below + rest))

    def lines(self) -> Iterator[str]:
        """The lines of the drawing."""
        for path, front in self.paths():
            name = path if path == self.root else path.rpartition("/")[2]
            yield f"{front}{name}{self.labels[path]}"


def label(node: Node, *, is_cut: bool) -> str:
    """The text after a name."""
    parts: list[str] = []
    stat = node.stat
    if stat.kind is OwnerKind.EPHEMERAL:
        parts.append(f"(ephemeral {hex64(stat.ephemeral_owner)})")
    if node.data is not None and node.data:
        parts.append(preview(node.data))
    if is_cut and stat.num_children:
        parts.append("[1 child]" if stat.num_children == 1 else f"[{stat.num_children} children]")
    return "".join(f"  {part}" for part in parts)
