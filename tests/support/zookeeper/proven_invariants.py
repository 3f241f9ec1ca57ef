"""The invariants whose checkers tests/simulation/test_checkers.py and test_ensemble_outages.py prove."""

from __future__ import annotations

from corral.simulation.zookeeper.invariants import Invariant

PROVEN_HERE = {Invariant.LOCAL_PRIMARY_ORDER, Invariant.GLOBAL_PRIMARY_ORDER, Invariant.REAL_TIME, Invariant.SET_ASIDE}
