"""Builds the images, starts the node, and runs the steps on it."""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys

from tests.support.interop import images
from tools.kubernetes import node
from tools.kubernetes.life import STEPS
from tools.kubernetes.release import say

_ENDING_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main():
    steps = "\n".join(f"  {name:15}{step.__doc__}" for name, step in STEPS.items())
    parser = argparse.ArgumentParser(
        "make kubernetes ARGS=", epilog=f"steps:\n{steps}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help="default: all; a new node always begins with install")
    parser.add_argument("--keep", action="store_true", help="leave the node up; the next run uses it and its release")
    parser.add_argument("--stop", action="store_true", help="only stop a node that was left up")
    options = parser.parse_args()
    if unknown := set(options.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(sorted(unknown))}; the steps are {', '.join(STEPS)}")
    if os.geteuid() != 0:
        parser.error("a kubelet needs root")
    for number in _ENDING_SIGNALS:
        signal.signal(number, _interrupt)
    try:
        if not options.stop:
            _run(options.steps or list(STEPS), keeps_node=options.keep)
    except subprocess.CalledProcessError as error:
        sys.exit(f"FAILED with status {error.returncode}. The logs of the node and of all pods are in {node.HOME}/log")
    except KeyboardInterrupt:
        sys.exit("Interrupted")
    finally:
        if not options.keep:
            node.stop()
        elif pid := node.find():
            say(f"The node stays up until `make kubernetes ARGS=--stop`. To look at it: {node.shell_command(pid)}")


def _interrupt(_number, _frame):
    """Ignore further signals: make repeats a SIGTERM, which would interrupt the clean-up."""
    for number in _ENDING_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def _run(steps, *, keeps_node):
    targets = ["servers", "complete"] if "new-image" in steps else ["servers"]
    say("Building the images; the first time takes some minutes")
    built = {target: images.build(target) for target in targets}
    if node.find() is None:
        say("Starting the node")
        node.start(outlives_caller=keeps_node)
    for target, image in built.items():
        say(f"Loading the image {target}")
        node.load(image, f"localhost/corral:{target}")
    node.run("ip", "netns", "exec", "outside", sys.executable, "-m", "tools.kubernetes.life", *steps, stdout=None)
    say(f"Passed: {', '.join(steps)}")


if __name__ == "__main__":
    main()
