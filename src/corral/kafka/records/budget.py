"""Bounds the CPU time that the event loop spends on records.

A few compressed bytes can stand for seconds of work. So code that reads records first charges what the step costs in
the worst case. Costs are estimates, not measurements: a simulation has to repeat itself.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from corral.system.native import Shared, shared_with_c

TURN_NS: Final = 20_000_000
"""Estimated CPU time for one turn of the event loop. Ordinary records take about a tenth of the estimate."""


class OverBudgetError(Exception):
    """The work does not fit into the budget. Nothing was changed: retry in a later turn, or in a thread."""


@shared_with_c("in_budget")
class Budget:
    """What may still be spent."""

    __slots__ = ("_on_first_use", "decompressed_bytes", "left_ns")

    def __init__(self, left_ns: int = 2**62, on_first_use: Callable[[], object] | None = None) -> None:
        """The default has no limit, for work in a thread. ``on_first_use`` is called when a full budget is charged."""
        self.left_ns: Shared[int] = left_ns
        self.decompressed_bytes: Shared[int] = 0
        """All bytes that were decompressed under this budget, also those of batches that were then refused."""
        self._on_first_use = on_first_use

    # Twin in C: spend in native/broker/batch_validation.c
    def spend(self, cost_ns: int) -> None:
        """Charge a step before it is done. Raises OverBudgetError."""
        left_ns = self.left_ns
        if cost_ns > left_ns:
            raise OverBudgetError
        self.left_ns = left_ns - cost_ns
        if left_ns == TURN_NS and self._on_first_use is not None:
            self._on_first_use()

    # Bypassed by C
    def refill(self) -> None:
        """Begin a new turn."""
        self.left_ns = TURN_NS
