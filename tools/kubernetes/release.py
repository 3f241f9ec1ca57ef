"""What an operator can do with a release: run ``helm`` and ``kubectl``."""

from __future__ import annotations

import base64
import json
import re
import shlex
import subprocess
import time
from contextlib import contextmanager

from tests.support.interop.kubernetes import CHART, RELEASE
from tools.kubernetes.node import LIMIT_S

_POLL_S = 3
_ATTEMPTS = 30
"""kubectl gives a handshake ten seconds, which a stalled machine can exceed. No request has been sent then."""
_HELM_LIMIT_S = 3 * LIMIT_S


def say(text):
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


class Release:
    """Commands are lines for a shell. Each one that changes something is printed."""

    def __init__(self):
        self.check_clients = lambda: None
        self._shown = {}

    def attempt(self, command, text=""):
        """Run a command, and return its result whatever the exit status."""
        words = shlex.split(command)
        for _ in range(_ATTEMPTS):
            done = subprocess.run(words, input=text, capture_output=True, text=True, timeout=LIMIT_S, check=False)
            if "TLS handshake timeout" not in done.stderr:
                break
        return done

    def read(self, command, text=""):
        done = self.attempt(command, text)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def run(self, command, text=""):
        say(f"  $ {command}")
        return self.read(command, text)

    def try_helm(self, arguments):
        """Run Helm while the pods are shown. Returns its exit status and output."""
        say(f"  $ helm {arguments}")
        command = ["helm", *shlex.split(arguments), f"--timeout={_HELM_LIMIT_S}s"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as helm:
            try:
                self.wait(lambda _: helm.poll() is not None, "Helm ends", _HELM_LIMIT_S + LIMIT_S)
            finally:
                helm.kill()
            return helm.wait(), helm.stdout.read()

    def helm(self, arguments):
        status, output = self.try_helm(arguments)
        assert status == 0, output
        return output

    def try_upgrade(self, options=""):
        return self.try_helm(
            f"upgrade {RELEASE} {CHART.relative_to(CHART.parents[2])} --reset-then-reuse-values {options}"
        )

    def upgrade(self, options=""):
        status, output = self.try_upgrade(options)
        assert status == 0, output
        self.wait_until_ready()

    def get(self, what):
        return json.loads(self.read(f"kubectl get {what} --output=json"))

    def secret(self, name, key):
        return base64.b64decode(self.get(f"secret {name}")["data"][key]).decode()

    def pods(self):
        """The pods by name. A change of their state is printed."""
        pods = {each["metadata"]["name"]: Pod(each) for each in self.get("pods")["items"]}
        states = {name: pod.state for name, pod in pods.items()}
        for name in sorted(self._shown | states):
            if states.get(name) != self._shown.get(name):
                say(f"    {name}: {states.get(name, 'gone')}")
        self._shown = states
        return pods

    def wait(self, condition, what, limit_s=LIMIT_S):
        """Wait until ``condition`` holds for the pods, and return them."""
        deadline = time.monotonic() + limit_s
        while not condition(pods := self.pods()):
            self.check_clients()
            assert time.monotonic() < deadline, f"not within {limit_s} s: {what}"
            time.sleep(_POLL_S)
        return pods

    def wait_until_ready(self):
        wanted = sum(each["spec"]["replicas"] for each in self.get("statefulsets,deployments")["items"])

        def are_ready(pods):
            return [pod.is_ready for pod in pods.values() if not pod.is_job] == [True] * wanted

        return self.wait(are_ready, f"{wanted} pods are ready")

    def wait_for_output(self, command, pattern):
        """Repeat a command until its output matches, whatever the exit status. Returns that output."""
        say(f"  $ {command}")
        outputs = []

        def matches(_):
            done = self.attempt(command)
            outputs.append(done.stdout + done.stderr)
            return re.search(pattern, outputs[-1])

        try:
            self.wait(matches, f"the output matches {pattern!r}")
        except AssertionError as error:
            error.add_note(outputs[-1])
            raise
        return outputs[-1]

    @contextmanager
    def forwarded(self, service, port):
        """Yield a local address that leads to a Service."""
        command = ["kubectl", "port-forward", f"service/{service}", f":{port}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
            try:
                local = re.search(r":(\d+) ->", process.stdout.readline())
                assert local, f"kubectl port-forward cannot reach {service}"
                yield f"localhost:{local[1]}"
            finally:
                process.kill()


class Pod:
    def __init__(self, manifest):
        metadata, status = manifest["metadata"], manifest["status"]
        (container,) = status.get("containerStatuses") or [{}]
        is_deleted = "deletionTimestamp" in metadata
        self.uid = metadata["uid"]
        self.image = manifest["spec"]["containers"][0]["image"]
        self.is_job = "job-name" in metadata["labels"]
        self.restarts = container.get("restartCount", 0)
        self.is_running = "running" in container.get("state", ()) and not is_deleted
        self.is_ready = self.is_running and container["ready"]
        reason = next((state.get("reason") for state in container.get("state", {}).values()), None)
        self.state = "Terminating" if is_deleted else "Ready" if self.is_ready else reason or status["phase"]
        if self.restarts:
            self.state += f", restarts: {self.restarts}"
