"""Stands in for the scheduler, the kubelet and the DNS: it runs the pods of an API server in Linux namespaces.

A pod has its own network, host name and process ids, the user of its security context, and a read-only root with only
its volumes and this installation of Corral. A container that fails is not restarted: it fails the test.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import re
import shlex
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
import traceback
from contextlib import closing, suppress
from pathlib import Path

import corral
from corral.system.timeouts import SCALE_VARIABLE
from tests.support.interop.kubernetes import LIMIT_S, ApiError
from tests.support.interop.networks import ip
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

ZONE = "topology.kubernetes.io/zone"
_MACHINES = 3
_POLL_S = 0.3
_HOSTS_BYTES = 4096
_SOURCE = str(Path(corral.__file__).parents[1])
_IMAGE = {"/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", sys.prefix, sys.base_prefix, _SOURCE}
_IMAGE |= {path for path in sys.path if path.endswith("site-packages")}
_DOCKERFILE = (REPOSITORY / "deploy/container/Dockerfile").read_text()
ENTRYPOINT = json.loads(_DOCKERFILE.partition("\nENTRYPOINT")[2].splitlines()[0])[-2:]
"""Without the image's first process."""


def add_machines(api):
    for number in range(_MACHINES):
        metadata = {"name": f"machine-{number}", "labels": {ZONE: f"zone-{number}"}}
        api.request("POST", "/api/v1/nodes", {"metadata": metadata})


class Kubelet:
    """For one namespace. Pods whose names are in ``held`` do not start."""

    def __init__(self, api, network, namespace, home):
        self.api, self.namespace, self.home = api, namespace, home
        self.path = f"/api/v1/namespaces/{namespace}"
        self.free_places = list(network.places.values())
        self.external_host = network.here.rpartition(".")[0] + ".10{id}"
        """The load balancer of a broker is a second address of its pod."""
        self.history, self.held, self.failures = {}, set(), []
        self.is_closed = False
        self.dns_cache_s = 0
        """For so long after a pod's start, its name has the old address, which drops all packets."""
        self.named = {}
        """The pods whose addresses the DNS has, by name."""
        self.records = []
        self._services = {}
        self._lock = threading.Lock()
        self._watches = [
            threading.Thread(target=self._watch, args=each, daemon=True)
            for each in (("pods", self._pod_changed), ("services", self._service_changed))
        ]
        for watch in self._watches:
            watch.start()

    @property
    def pods(self):
        """The pods that run, by name."""
        return {pod.name: pod for pod in list(self.history.values()) if pod.is_running}

    def _watch(self, kind, changed):
        version = ""
        while not self.is_closed:
            query = f"watch=true&timeoutSeconds=3&resourceVersion={version}"
            with (
                suppress(ApiError, http.client.HTTPException),
                self.api.open("GET", f"{self.path}/{kind}?{query}") as events,
            ):
                for event in map(json.loads, events):
                    version = event["object"]["metadata"].get("resourceVersion", "")
                    if event["type"] != "ERROR":
                        changed(event["object"], event["type"] == "DELETED")

    def _pod_changed(self, manifest, is_gone):
        uid = manifest["metadata"]["uid"]
        if uid not in self.history:
            self.history[uid] = Pod(self, manifest)
            self.history[uid].start()
        if is_gone or "deletionTimestamp" in manifest["metadata"]:
            self.history[uid].deleted.set()

    def _service_changed(self, manifest, is_gone):
        self._services[manifest["metadata"]["name"]] = None if is_gone else manifest["spec"]
        self.publish_names()

    def publish_names(self):
        """The name of a Service resolves to its pods, because there is no kube-proxy."""
        with self._lock:
            lines = []
            for name, service in list(self._services.items()):
                if not service or service["type"] != "ClusterIP":
                    continue
                host = f"{name}.{self.namespace}.svc.cluster.local"
                for pod in list((self.named if service["clusterIP"] == "None" else self.pods).values()):
                    is_listed = service.get("publishNotReadyAddresses") or (pod.is_ready and not pod.deleted.is_set())
                    if is_listed and service["selector"].items() <= pod.metadata["labels"].items():
                        own = f"{pod.name}." if pod.spec.get("subdomain") == name else ""
                        lines.append(f"{pod.place.host} {own}{host} {host}.")
            self.records = lines
            for pod in self.pods.values():
                pod.write_hosts(lines)

    def lose(self, pod):
        """The pod's machine is lost with its disk, and the operator deletes the pod by force."""
        pod.is_lost = True
        pod.signal(signal.SIGKILL)
        wait_until(lambda: not pod.is_running, "the pod ends")
        shutil.rmtree(self.home / f"data-{pod.name}")
        with suppress(ApiError):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod.metadata["uid"]}}
            self.api.request("DELETE", f"{self.path}/pods/{pod.name}", options)

    def secret(self, name):
        data = self.api.request("GET", f"{self.path}/secrets/{name}").get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def logs(self):
        pods = list(self.history.values())
        return "\n".join([*(f"--- {pod.name}\n{pod.log[-2500:]}" for pod in pods), *self.failures])

    def close(self):
        self.is_closed = True
        for watch in self._watches:
            watch.join(LIMIT_S)
        for pod in self.history.values():
            pod.deleted.set()
            pod.signal(signal.SIGKILL)
        for pod in self.history.values():
            pod.join(LIMIT_S)


class Pod(threading.Thread):
    """The life of one pod."""

    def __init__(self, kubelet, manifest):
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        super().__init__(name=self.metadata["name"], daemon=True)
        (self.container,) = self.spec["containers"]
        self.deleted = threading.Event()
        self.is_running = self.is_ready = self.is_lost = False
        self._kubelet, self._api = kubelet, kubelet.api
        self._path = f"{kubelet.path}/pods/{self.name}"
        self._home = kubelet.home / f"{self.name}.{len(kubelet.history)}"
        self._index = self.metadata["labels"].get("apps.kubernetes.io/pod-index", "0")
        self._user = self.spec["securityContext"]["runAsUser"]
        self._home.mkdir()
        (self._home / "hosts").touch()
        (self._home / "log").touch()
        os.chown(self._home / "log", self._user, -1)

    @property
    def log(self):
        return (self._home / "log").read_text()

    def write_hosts(self, lines):
        """As with a real kubelet, the pod's own name does not depend on the DNS."""
        own = f"{self.name}.{self.spec.get('subdomain', 'pod')}.{self._kubelet.namespace}.svc.cluster.local"
        lines = ["127.0.0.1 localhost", f"{self.place.host} {own}", *(line.replace(f" {own}", "") for line in lines)]
        with (self._home / "hosts").open("r+") as file:
            # One write of a constant size, so that no reader finds the file empty.
            file.write("\n".join(lines).ljust(_HOSTS_BYTES, "\n"))

    def run(self):
        kubelet = self._kubelet
        try:
            while self.name in kubelet.held and not self.deleted.wait(_POLL_S):
                pass
            if self.deleted.is_set():
                return
            self.spec["nodeName"] = f"machine-{int(self._index) % _MACHINES}"
            binding = {"metadata": {"name": self.name}, "target": {"name": self.spec["nodeName"]}}
            self._api.request("POST", f"{self._path}/binding", binding)
            # A pod that is replaced gets another address.
            self.place = kubelet.free_places.pop(0)
            self._route("replace")
            try:
                status = self._run_container()
            finally:
                self._route("delete")
                kubelet.free_places.append(self.place)
            if self.is_lost:
                return
            if status and self.spec["restartPolicy"] == "Always" and not kubelet.is_closed:
                kubelet.failures.append(f"{self.name} has ended with {status}")
            self._report("Failed" if status else "Succeeded", status)
            self.deleted.wait()
            with suppress(ApiError):
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
                self._api.request("DELETE", self._path, options)
        except Exception:
            if not kubelet.is_closed:
                kubelet.failures.append(traceback.format_exc())

    def _route(self, verb):
        if verb == "replace" or self._kubelet.dns_cache_s:
            ip("-netns", self.place.within[-1], "address", verb, f"{self.place.host}/24", "dev", "eth0")
        if any(port["name"] == "external" for port in self.container.get("ports", ())):
            address = self._kubelet.external_host.format(id=self._index)
            ip("-netns", self.place.within[-1], "address", verb, f"{address}/32", "dev", "eth0")
            ip("route", verb, address, "via", self.place.host)

    def _run_container(self):
        self._variables = self._environment()
        arguments = [self._expand(word, self._variables) for word in self.container["args"]]
        start = ["exec", "chroot", str(self._home / "root"), *self._as_user(*ENTRYPOINT, *arguments)]
        script = "\n".join([*self._mounts(), f"echo {self.name} > /proc/sys/kernel/hostname", shlex.join(start)])
        unshare = ["setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--uts", "--pid", "--kill-child"]
        self.write_hosts(self._kubelet.records)
        with (self._home / "log").open("a") as log:
            self._process = subprocess.Popen(
                [*self.place.within, *unshare, "sh", "-ec", script], env=self._variables, stdout=log, stderr=log
            )
        self.is_running = True
        started = time.monotonic()
        try:
            self._report("Running")
            probes = [value["httpGet"] for key, value in self.container.items() if key.endswith("Probe")]
            delay_s = self.container.get("readinessProbe", {}).get("initialDelaySeconds", 0)
            while self._process.poll() is None and not self.deleted.wait(_POLL_S):
                age_s = time.monotonic() - started
                if age_s >= self._kubelet.dns_cache_s and self._kubelet.named.get(self.name) is not self:
                    self._kubelet.named[self.name] = self
                    self._kubelet.publish_names()
                is_due = probes and not self.is_ready and age_s >= delay_s
                if is_due and all(self.get(**probe)[0] == 200 for probe in probes):
                    self.is_ready = True
                    self._report("Running")
            if self._process.poll() is None and not self._kubelet.is_closed:
                self._kubelet.publish_names()
                if hook := self.container.get("lifecycle"):
                    self.execute(*hook["preStop"]["exec"]["command"])
                self.signal(signal.SIGTERM)
                self._process.wait(LIMIT_S)
        finally:
            self._process.kill()
            self._process.wait()
            self.is_running = self.is_ready = False
            if not self._kubelet.dns_cache_s:
                self._kubelet.named.pop(self.name, None)
        return self._process.returncode

    def _report(self, phase, exit_code=None):
        self._kubelet.publish_names()
        ready = {"type": "Ready", "status": str(self.is_ready)}
        status = {"phase": phase, "conditions": [ready], "podIP": self.place.host}
        if exit_code is not None:
            container = {
                "name": self.container["name"],
                "image": self.container["image"],
                "imageID": "",
                "ready": False,
            }
            status["containerStatuses"] = [container | {"state": {"terminated": {"exitCode": exit_code}}}]
        with suppress(ApiError):
            patch = {"metadata": {"uid": self.metadata["uid"]}, "status": status}
            self._api.request("PATCH", f"{self._path}/status", patch)

    def _as_user(self, *command):
        user = [f"--reuid={self._user}", f"--regid={self._user}", "--clear-groups", "--no-new-privs"]
        return ["setpriv", *user, "--pdeathsig", "KILL", *command]

    @staticmethod
    def _expand(text, variables):
        return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)

    def _environment(self):
        variables = {
            "PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin",
            "PYTHONPATH": _SOURCE,
            SCALE_VARIABLE: os.environ.get(SCALE_VARIABLE, ""),
            "HOSTNAME": self.name,
            "KUBERNETES_SERVICE_HOST": self._api.host,
            "KUBERNETES_SERVICE_PORT": str(self._api.port),
        }
        for each in self.container["env"]:
            if "valueFrom" in each:
                variables[each["name"]] = self.spec[each["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("spec.")]
            else:
                variables[each["name"]] = self._expand(each.get("value", ""), variables)
        return variables

    def _volume(self, name):
        (volume,) = (each for each in self.spec["volumes"] if each["name"] == name)
        directory, files = self._home / name, {}
        if claim := volume.get("persistentVolumeClaim"):
            directory = self._kubelet.home / claim["claimName"]
            (directory / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        elif secret := volume.get("secret"):
            with suppress(ApiError if secret.get("optional") else ()):
                files = self._kubelet.secret(secret["secretName"])
                files = {item["path"]: files[item["key"]] for item in secret.get("items", ())} or files
        elif "configMap" in volume:
            files = self._api.request("GET", f"{self._kubelet.path}/configmaps/{volume['configMap']['name']}")["data"]
        elif "projected" in volume:
            account = f"{self._kubelet.path}/serviceaccounts/{self.spec['serviceAccountName']}"
            files["token"] = self._api.request("POST", f"{account}/token", {"spec": {}})["status"]["token"]
            files |= {"ca.crt": (self._api.home / "ca.crt").read_text(), "namespace": self._kubelet.namespace}
        directory.mkdir(exist_ok=True)
        os.chown(directory, self._user, -1)
        for file, text in files.items():
            (directory / "..data").mkdir(exist_ok=True)
            (directory / "..data" / file).write_text(text)
            (directory / file).symlink_to(f"..data/{file}")
        return directory

    def _mounts(self):
        """The shell commands that make the container's file system."""
        root = self._home / "root"
        (root / "etc").mkdir(parents=True)
        (root / "proc").mkdir()
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        (root / "etc/host.conf").write_text("multi on\n")
        mounts = {path: (Path(path), True) for path in _IMAGE if Path(path).exists()}
        mounts |= {path: (Path(path), False) for path in ("/dev/null", "/dev/urandom")}
        mounts["/etc/hosts"] = (self._home / "hosts", True)
        mounts[ENTRYPOINT[1]] = (REPOSITORY / "deploy/container/entrypoint.py", True)
        for each in self.container["volumeMounts"]:
            mounts[each["mountPath"]] = (self._volume(each["name"]), each.get("readOnly"))
        for path, (source, is_read_only) in sorted(mounts.items()):
            target = root / path.lstrip("/")
            if not source.is_dir():
                target.parent.mkdir(parents=True, exist_ok=True)
                target.touch()
            options = f"bind,X-mount.mkdir,{'ro' if is_read_only else 'rw'}"
            yield shlex.join(["mount", "-n", "-o", options, str(source), str(target)])
        yield shlex.join(["mount", "-n", "-t", "proc", "proc", str(root / "proc")])

    def _pid(self):
        """The container's first process, which is the child of ``unshare``."""
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if f"\nPPid:\t{self._process.pid}\n" in (path / "status").read_text():
                    return int(path.name)
        raise ProcessLookupError(self.name)

    def signal(self, number):
        if self.is_running and self._process.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self._pid(), number)

    def execute(self, *command, statuses=(0,)):
        """As ``kubectl exec``. Returns the output of a command that ends with one of the statuses."""
        enter = ["nsenter", f"--target={self._pid()}", "--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        # As a parent, nsenter stops itself when it sees that its child was paused, and so would outlast --stall.
        enter += ["--no-fork", "unshare", "--fork"]
        done = subprocess.run(
            [*enter, *self._as_user(*command)],
            env=self._variables,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode in statuses, f"{self.name}: {command}: {done.stdout}{done.stderr}"
        return done.stdout

    def get(self, path, port, scheme="HTTP", headers=None):
        """The status and body of a response. As a kubelet's probe, it does not check the certificate."""
        (number,) = (each["containerPort"] for each in self.container["ports"] if each["name"] == port)
        connection = http.client.HTTPConnection(self.place.host, number, timeout=60)
        if scheme == "HTTPS":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.place.host, number, timeout=60, context=context)
        with closing(connection), suppress(OSError):
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode()
        return 0, ""
