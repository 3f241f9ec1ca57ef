"""Starts and stops the node, and gives it images and volumes."""

from __future__ import annotations

import json
import os
import select
import shlex
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from tests.support.interop.images import BUILDAH, buildah
from tests.support.interop.peers import PEERS
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

HOME = REPOSITORY / "build/kubernetes"
ADDRESS = "198.18.1.1"
VOLUME_MIB = 256
LIMIT_S = 1200
_VOLUMES = 24
_PID_FILE = HOME / "node.pid"
_SCRIPT = Path(__file__).with_name("node.sh")
_PROGRAMS = ("kubernetes/bin", "kubectl/bin", "coredns/bin", "containerd/usr/bin", "containerd/usr/sbin")
# Not the caller's, which may name another cluster or a proxy.
_ENVIRONMENT = {
    "PATH": os.pathsep.join([*(str(PEERS / folder) for folder in _PROGRAMS), os.environ["PATH"]]),
    "HOME": str(HOME),
    "KUBECONFIG": str(HOME / "kubeconfig"),
    "GOGC": "400",
}


def find():
    """The process id of the node that runs, or None."""
    with suppress(OSError, ValueError):
        pid = int(_PID_FILE.read_text())
        if str(_SCRIPT) in Path(f"/proc/{pid}/cmdline").read_text():
            return pid
    return None


def start(*, outlives_caller):
    """Start an empty node, and wait until it takes pods."""
    shutil.rmtree(HOME, ignore_errors=True)
    HOME.mkdir(mode=0o700, parents=True)
    command = [] if outlives_caller else ["setpriv", "--pdeathsig=KILL"]
    command += ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--mount-proc", "--kill-child"]
    with (HOME / "node.log").open("w") as log:
        process = subprocess.Popen(
            [*command, _SCRIPT, PEERS, ADDRESS],
            cwd=HOME,
            env=_ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    first = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    wait_until(lambda: process.poll() or first.read_text(), "the node's first process runs")
    _PID_FILE.write_text("" if process.poll() else first.read_text())
    wait_until(lambda: process.poll() or (HOME / "log/kept").exists(), "the API server is ready", LIMIT_S)
    if process.poll():
        raise RuntimeError(f"the node has ended:\n{(HOME / 'node.log').read_text()[-2000:]}")
    _load_pause_image()
    _add_volumes()
    # Of several --for, kubectl takes only the last.
    for state in ("create", "condition=Ready"):
        run("kubectl", "wait", f"--for={state}", f"--timeout={LIMIT_S}s", "node/node")


def stop():
    """End all processes of the node. Its mounts and networks go with them."""
    if (pid := find()) is not None:
        process = os.pidfd_open(pid)
        signal.pidfd_send_signal(process, signal.SIGKILL)
        select.select([process], [], [], LIMIT_S)
        os.close(process)


def run(*command, **options):
    """Run a command on the node. Raises CalledProcessError."""
    enter = ["nsenter", f"--target={find()}", "--net", "--mount", "--pid", "--uts", "--ipc", f"--wdns={REPOSITORY}"]
    options.setdefault("stdout", subprocess.DEVNULL)
    return subprocess.run([*enter, *command], env=_ENVIRONMENT, text=True, check=True, **options)


def shell_command(pid):
    """The command for a shell on the node, with its kubectl and helm."""
    programs = ":".join(str(PEERS / folder) for folder in _PROGRAMS[:2])
    return f"KUBECONFIG={HOME}/kubeconfig PATH={programs}:$PATH nsenter --target={pid} --net"


def load(image, name):
    """Copy an image from buildah to the node, unless the node has it."""
    marker = HOME / f"loaded-{name.replace('/', '-')}"
    if marker.exists() and marker.read_text() == image:
        return
    push = shlex.join([*BUILDAH, "push", "--quiet", image, f"docker-archive:/run/image.tar:{name}"])
    script = f"unshare --mount {push}; ctr --namespace k8s.io images import /run/image.tar; rm /run/image.tar"
    run("sh", "-ec", script)
    marker.write_text(image)


def _load_pause_image():
    """Each pod has a container that only holds its namespaces."""
    with tempfile.TemporaryDirectory() as directory:
        source = "#include <unistd.h>\nint main(void) { for (;;) pause(); }"
        subprocess.run(["cc", "-static", "-xc", "-o", f"{directory}/pause", "-"], input=source, text=True, check=True)
        container = buildah("from", "scratch")
        buildah("copy", "--quiet", container, f"{directory}/pause", "/pause")
    buildah("config", "--entrypoint", '["/pause"]', "--cmd", "", container)
    image = buildah("commit", "--quiet", "--rm", container)
    load(image, "localhost/pause:1")
    buildah("rmi", image)


def _add_volumes():
    """Each volume is a small file system that only root can write, as a new disk is."""
    paths = [f"/run/volumes/disk-{number}" for number in range(_VOLUMES)]
    script = f"""
        for path; do
          mount --mkdir -t tmpfs -o size={VOLUME_MIB}m,mode=755 disk "$path"
          mkdir -m 700 "$path/lost+found"
        done
    """
    run("sh", "-ec", script, "sh", *paths)
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
    }
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}
    common = {
        "storageClassName": "local",
        "capacity": {"storage": f"{VOLUME_MIB}Mi"},
        "accessModes": ["ReadWriteOnce"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
    }
    volumes = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": Path(path).name},
            "spec": common | {"local": {"path": path}},
        }
        for path in paths
    ]
    manifests = "\n".join(map(json.dumps, [storage_class, *volumes]))
    run("kubectl", "create", "--validate=false", "--filename=-", input=manifests)
