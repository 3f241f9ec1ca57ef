"""Runs the steps under the application. This program runs in the network outside the node, and ends with the node."""

from __future__ import annotations

import logging
import os
import sys
import traceback

from tools.kubernetes import changes, clients, faults
from tools.kubernetes.application import Application
from tools.kubernetes.node import HOME
from tools.kubernetes.release import Release, say

_CHANGES = (changes.grow, changes.shrink, changes.wrong_setting, changes.passwords, changes.new_ca, changes.new_image)
_FAULTS = (faults.hung_broker, faults.lost_disk, faults.full_disk, faults.lost_quorum, faults.reinstall)
STEPS = {step.__name__.replace("_", "-"): step for step in (changes.install, *_CHANGES, *_FAULTS)}


def run(release, names):
    if release.attempt("helm status shop").returncode != 0:
        say(f"install: {changes.install.__doc__}")
        changes.install(release)
    application = Application(
        clients.kafka_settings("billing", release.secret("billing", "password")),
        clients.zookeeper_arguments("alice", release.secret("users", "alice")),
    )
    release.check_clients = application.check
    with application.running():
        for name in names:
            if name != "install":
                _run_step(name, release, application)
    for log in HOME.glob("log/kept/*/*/*.log"):
        assert "Traceback (most recent call last)" not in log.read_text(), f"{log} has a stack trace"


def _run_step(name, release, application):
    step = STEPS[name]
    say(f"{name}: {step.__doc__}")
    application.errors.clear()
    application.longest_pause_s = 0
    before = release.pods()
    step(release)
    records, znodes = application.verify()
    if step in _CHANGES:
        assert not application.errors, f"transactions have failed: {application.errors}"
        restarts = {pod.uid: pod.restarts for pod in before.values()}
        crashed = [name for name, pod in release.pods().items() if pod.restarts > restarts.get(pod.uid, 0)]
        assert not crashed, f"containers have crashed: {crashed}"
    say(
        f"{name} has passed: {records:,} records and {znodes:,} znodes, none lost or repeated; "
        f"{len(application.errors)} failed transactions, at most {application.longest_pause_s:.0f} s between commits"
    )


if __name__ == "__main__":
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    operator = Release()
    try:
        run(operator, sys.argv[1:])
    except Exception:
        traceback.print_exc()
        (HOME / "log/objects.log").write_text(operator.attempt("kubectl describe pods,pvc,jobs").stdout)
        sys.stderr.flush()
        # A client's thread may wait for a cluster that is down.
        os._exit(1)
