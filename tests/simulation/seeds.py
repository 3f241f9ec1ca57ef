"""The seeds of drawn scenarios that the tests run: 10 in CI, 1,000 in ``make soak``."""

import os

_PER_TEST = 10
BATCHES = [range(first, first + _PER_TEST) for first in range(0, int(os.getenv("SIMULATION_SEEDS", "10")), _PER_TEST)]
