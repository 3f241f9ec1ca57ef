"""Runs an image as an engine does: its entry point is process 1, with the image's user and a read-only root."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
from contextlib import contextmanager
from pathlib import Path

from corral.system.timeouts import SCALE_VARIABLE
from tests.support.interop.images import BUILDAH, buildah, configuration
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

LIMIT_S = OUTSIDE_LIMIT_S


@contextmanager
def mounted(image):
    """Mount the image in a namespace that lasts as long as the context."""
    name = buildah("from", "--pull-never", image)
    script = f"""
        root=$({shlex.join([*BUILDAH, "mount", name])})
        echo 127.0.0.1 localhost container >"$root/etc/hosts"
        mount -o remount,bind,ro "$root"
        echo "$root"
        cat
    """
    try:
        command = ["unshare", "--mount", "sh", "-ec", script]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
            root = holder.stdout.readline().strip()
            assert root, "the image could not be mounted"
            yield Image(holder.pid, root, configuration(image))
    finally:
        buildah("rm", name)


class Image:
    def __init__(self, holder, root, config):
        self._holder, self._root, self.config = holder, root, config

    def command(self, *arguments, **variables):
        """The command that runs a container with empty volumes, and with no network but its own loopback."""
        user = self.config["User"]
        script = f"""
            hostname container
            ip link set lo up
            mount --bind /dev {self._root}/dev
            for volume in /tmp /conf {" ".join(self.config["Volumes"])}; do
              mount -t tmpfs -o uid={user} volume {self._root}$volume
            done
            exec chroot {self._root} "$@"
        """
        return [
            *("setpriv", "--pdeathsig=KILL", "nsenter", f"--target={self._holder}", "--mount"),
            *("unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", f"--mount-proc={self._root}/proc"),
            *("sh", "-ec", script, "sh"),
            *self.as_user(*(f"{name}={value}" for name, value in variables.items())),
            *self.config["Entrypoint"],
            *arguments,
        ]

    def as_user(self, *variables):
        identity = [f"--reuid={self.config['User']}", f"--regid={self.config['User']}", "--clear-groups"]
        scale = f"{SCALE_VARIABLE}={os.environ.get(SCALE_VARIABLE, '1')}"
        return ["setpriv", *identity, "--pdeathsig=KILL", "env", "-i", *self.config["Env"], scale, *variables]

    def run(self, *arguments, stdin=subprocess.DEVNULL, **variables):
        command = self.command(*arguments, **variables)
        return subprocess.run(command, stdin=stdin, capture_output=True, text=True, timeout=LIMIT_S, check=False)

    @contextmanager
    def start(self, log, *arguments, **variables):
        """Yield a container as soon as its first process has a child."""
        with log.open("w") as output:
            command = self.command(*arguments, **variables)
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        try:
            yield Container(self, process, log)
        finally:
            process.kill()
            process.wait()


class Container:
    def __init__(self, image, process, log):
        self._image, self._process, self.log = image, process, log
        self._wait_until(lambda: any(map(self._has_started, children(process.pid))), "the entry point runs")
        (self.first_process,) = children(process.pid)

    def _has_started(self, pid):
        program = Path(f"/proc/{pid}/cmdline").read_text().partition("\0")[0]
        return program == self._image.config["Entrypoint"][0] and children(pid)

    def _wait_until(self, condition, what):
        wait_until(lambda: self._process.poll() is not None or condition(), what, LIMIT_S)
        assert self._process.poll() is None, self.log.read_text()

    def execute(self, *command, text=""):
        enter = ["nsenter", f"--target={self.first_process}", "--mount", "--net", "--uts", "--pid", "--root", "--wd"]
        command = [*enter, *self._image.as_user(), *command]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=LIMIT_S, check=False)

    def output_of(self, command, text=""):
        done = self.execute(*shlex.split(command), text=text)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def is_healthy(self):
        _, *check = self._image.config["Healthcheck"]["Test"]
        return self.execute(*check).returncode == 0

    def wait_until_healthy(self):
        self._wait_until(self.is_healthy, "the health check succeeds")

    def stop(self, number=signal.SIGTERM):
        """Send one signal to the first process, and return the exit status."""
        os.kill(self.first_process, number)
        return self._process.wait(LIMIT_S)


def children(pid):
    """The ids of a process's children, including zombies."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
