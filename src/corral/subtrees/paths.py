"""Functions for znode paths. A relative path has no slash at the beginning; that of the subtree's root is empty."""

from __future__ import annotations


def join(root: str, relative: str) -> str:
    """Join a root and a relative path."""
    if not relative:
        return root
    return f"{root.rstrip('/')}/{relative}"


def relative_to(root: str, path: str) -> str:
    """The path relative to ``root``, which must contain it."""
    return path[len(root) :].lstrip("/")


def is_within(root: str, path: str) -> bool:
    """Whether ``path`` is ``root`` or below it."""
    return root == "/" or path == root or path.startswith(f"{root}/")


def parent_of(path: str) -> str:
    """The parent of a path."""
    return path[: path.rindex("/")] or "/"


def order(relative: str) -> tuple[int, list[str]]:
    """The sort key of a breadth-first walk with sorted children."""
    if not relative:
        return 0, []
    names = relative.split("/")
    return len(names), names
