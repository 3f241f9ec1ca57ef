"""A broker can be stopped while Python exits."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import atexit
from corral.testing import Broker
broker = Broker()
broker.start()
broker.create_topic("t", 3)
atexit.register(print, "stopped")
atexit.register(broker.stop)
"""


def test_stop_as_a_function_of_atexit():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=120, check=True)
    assert (done.stdout, done.stderr) == ("stopped\n", "")
