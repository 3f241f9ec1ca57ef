"""Checks writes against quotas. The usage includes the writes that are prepared, but not applied yet."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from corral.jute.errors import MarshallingError, QuotaExceededError
from corral.jute.primitives import decode_text
from corral.zookeeper.tree.quota import QuotaText, limits_path, usage_path

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.zookeeper.tree.pending import PendingStates


class QuotaChecks:
    """Warns of exceeded limits, and with ``enforce`` refuses writes over a hard one. A quota holds once it is applied.

    ``refused`` is called with the path of each refused write. ``warn`` takes a kind, a message and its arguments.
    """

    def __init__(
        self, states: PendingStates, *, enforce: bool, refused: Callable[[bytes], None], warn: Callable[..., None]
    ) -> None:
        self._states = states
        self._tree = states.tree
        self._enforce = enforce
        self._refused = refused
        self._warn = warn
        self._parsed: dict[bytes, QuotaText | None] = {}
        self._pending: tuple[Counter[bytes], Counter[bytes]] | None = None
        """The znodes and the bytes that prepared writes add to each quota; None until a write needs them."""
        self._of_multi: list[tuple[bytes, int, int]] = []

    def applied(self) -> None:
        """A batch is applied, which may have changed the quotas and their usage."""
        self._pending = None
        self._parsed.clear()
        self._of_multi.clear()

    # Bypassed by C
    def begin_multi(self) -> None:
        self._of_multi.clear()

    def roll_back_multi(self) -> None:
        while self._of_multi:
            limited, size, count = self._of_multi.pop()
            self._add(limited, -size, -count)

    def count(self, path: bytes, size: int, count: int) -> None:
        """A write adds ``size`` bytes and ``count`` znodes. Call this before the write changes the pending states."""
        limited = self._tree.quotas.covering(path)
        if limited is not None:
            self._add(limited, size, count)
            self._of_multi.append((limited, size, count))

    def check(self, path: bytes, size: int, count: int) -> None:
        """Raise QuotaExceededError if a write must not add ``size`` bytes and ``count`` znodes."""
        limited, nodes = self._tree.quotas.covering(path), self._tree.nodes
        if limited is None or limits_path(limited) not in nodes or usage_path(limited) not in nodes:
            return
        limits, usage = self._read(limits_path(limited)), self._read(usage_path(limited))
        if limits is None or usage is None:
            if self._enforce:
                raise MarshallingError
            return
        counts, sizes = self._pending_usage()
        for unit, added, total, soft, hard in (
            ("count", count, usage.count + counts[limited] + count, limits.count, limits.count_hard_limit),
            ("bytes", size, usage.size + sizes[limited] + size, limits.size, limits.byte_hard_limit),
        ):
            kind, limit = ("hard", hard) if -1 < hard < total else ("soft", soft)
            if not added or not -1 < limit < total:
                continue
            is_refused = kind == "hard" and self._enforce
            name = decode_text(limited)
            self._warn(
                f"{kind} quota {unit} {name}",
                "Quota exceeded: %s %s=%d, %s limit %d: the write is %s",
                *(name, unit, total, kind, limit, "refused" if is_refused else "allowed"),
            )
            if is_refused:
                self._refused(path)
                raise QuotaExceededError(f"{name} has the hard limit {unit}={limit}")

    def _read(self, path: bytes) -> QuotaText | None:
        if path not in self._parsed:
            try:
                self._parsed[path] = QuotaText.parse(self._tree.nodes[path].data)
            except ValueError:
                self._parsed[path] = None
        return self._parsed[path]

    def _add(self, limited: bytes, size: int, count: int) -> None:
        counts, sizes = self._pending_usage()
        counts[limited] += count
        sizes[limited] += size

    def _pending_usage(self) -> tuple[Counter[bytes], Counter[bytes]]:
        if self._pending is None:
            self._pending = Counter(), Counter()
            for path, state in self._states.unapplied().items():
                limited = self._tree.quotas.covering(path)
                if limited is None:
                    continue
                if state.body is not None:
                    self._add(limited, state.data_length, 1)
                if (node := self._tree.nodes.get(path)) is not None:
                    self._add(limited, -node.data_length, -1)
        return self._pending
