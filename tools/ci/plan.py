"""Chooses the suites of a plain run. It does no I/O, and gets the time as an argument."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from tools.ci.record import Pass
from tools.ci.suites import CORE, Suite

AIM_S = 35 * 60
"""A plain run is filled up to this time with suites that are not due."""
LIMIT_S = 60 * 60
"""A plain run begins no suite that would end later."""
SUITE_LIMIT_S = 15 * 60
"""No suite should take longer. One without a recorded pass is taken to need this."""
_PEER_S = 15
"""The installation of an average peer."""
_MARGIN = 1.2
"""A suite's time varies, and is longer in a new clone, where it fills the caches of compilers and images."""


class Planned(NamedTuple):
    """A suite, why it runs, and the time that is allowed for it and the installation of its peers."""

    suite: Suite
    reason: str
    seconds: float


@dataclass(frozen=True)
class Planner:
    """Plans from the record, and from the hash that each suite's inputs have now."""

    record: Mapping[str, Pass]
    inputs: Mapping[str, str]

    def is_due(self, suite: Suite) -> bool:
        """Whether a suite lacks a pass with today's inputs. The core is never due, because it always runs."""
        last = self.record.get(suite.name)
        return suite.name != CORE and (last is None or last.inputs != self.inputs[suite.name])

    def estimate_s(self, suite: Suite, installed: Collection[str], core_s: float | None) -> float:
        """Estimate a suite's time on a machine where the core takes ``core_s``, or else its recorded time."""
        last, core = self.record.get(suite.name), self.record.get(CORE)
        recorded_core_s = core.seconds if core else 0
        then_s = (last.core_seconds if last else 0) or recorded_core_s
        now_s = core_s or recorded_core_s
        slowness = now_s / then_s if then_s and now_s else 1
        own_s = last.seconds * _MARGIN if last else SUITE_LIMIT_S
        return (own_s + _PEER_S * sum(peer not in installed for peer in suite.peers)) * slowness

    def choose(
        self, suites: Iterable[Suite], elapsed_s: float, installed: Collection[str], core_s: float | None
    ) -> list[Planned]:
        """Choose the core, the due suites that fit, and then the others that fit; of each, the oldest pass first."""
        plan, peers = [], set(installed)
        for suite in sorted(suites, key=self._urgency):
            seconds = self.estimate_s(suite, peers, core_s)
            if suite.name == CORE:
                reason = "always runs"
            elif self.is_due(suite) and elapsed_s + seconds <= LIMIT_S:
                reason = "due: its inputs have changed" if suite.name in self.record else "due: no recorded pass"
            elif not self.is_due(suite) and suite.rotates and elapsed_s + seconds <= AIM_S:
                reason = f"last passed on {self.record[suite.name].ended:%Y-%m-%d}"
            else:
                continue
            plan.append(Planned(suite, reason, seconds))
            peers.update(suite.peers)
            elapsed_s += seconds
        return plan

    def _urgency(self, suite: Suite) -> tuple[bool, bool, float]:
        last = self.record.get(suite.name)
        return suite.name != CORE, not self.is_due(suite), last.ended.timestamp() if last else 0
