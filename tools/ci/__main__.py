"""The command line of ``.ci/run``."""

from __future__ import annotations

import signal
import sys

from tools.ci.checkout import ROOT
from tools.ci.errors import FileError
from tools.ci.run import Run, list_due
from tools.ci.runner import Runner
from tools.ci.suites import Suites

USAGE = """\
usage: .ci/run            the core, the suites that are due, and others for up to 35 minutes
       .ci/run SUITE...   these suites
       .ci/run all        all suites
       .ci/run due        list the suites that are due, and fail if there is one
suites: {}"""


def main(arguments: list[str]) -> int:
    """Return the exit status."""
    suites = Suites.read(ROOT).by_name
    if arguments == ["due"]:
        due = list_due(ROOT)
        sys.stdout.writelines(f"{name}\n" for name in due)
        print(f"Run them with: .ci/run {' '.join(due)}" if due else "No suite is due.", file=sys.stderr)
        return 1 if due else 0
    if arguments in (["-h"], ["--help"]):
        print(USAGE.format(" ".join(suites)))
        return 0
    names = list(suites if arguments == ["all"] else dict.fromkeys(arguments))
    if unknown := [name for name in names if name not in suites]:
        print(f".ci/run: {unknown[0]} is not a suite", USAGE.format(" ".join(suites)), sep="\n", file=sys.stderr)
        return 2
    return 0 if Run(ROOT, [suites[name] for name in names]).carry_out(Runner(ROOT)) else 1


signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
try:
    sys.exit(main(sys.argv[1:]))
except FileError as error:
    print(f".ci/run: {error}", file=sys.stderr)
    sys.exit(2)
except KeyboardInterrupt:
    print("Interrupted. Nothing is recorded.")
    sys.exit(128 + signal.SIGINT)
