"""Helm, and a real control plane of Kubernetes: etcd, the API server and the controller manager."""

from __future__ import annotations

import json
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager

import yaml

from corral.system.tls.certificate_authority import CertificateAuthority
from tests.support.interop.peers import PEERS, free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

CHART = REPOSITORY / "deploy/helm/corral"
RELEASE = "shop"
LIMIT_S = 600
_PROGRAMS = PEERS / "kubernetes/bin"


def helm(home, *arguments, values=None, limit_s=LIMIT_S):
    """Runs Helm with the kubeconfig in ``home``, and never with the user's."""
    command = [_PROGRAMS / "helm", *arguments, *([] if values is None else ["--values", "-"])]
    environment = {"HOME": str(home), "KUBECONFIG": str(home / "kubeconfig"), "GOGC": "400"}
    return subprocess.run(
        command, input=json.dumps(values), env=environment, capture_output=True, text=True, timeout=limit_s, check=False
    )


def render(home, values, namespace="default"):
    """The chart's objects, by kind and name."""
    done = helm(home, "template", RELEASE, CHART, "--namespace", namespace, values=values)
    assert done.returncode == 0, done.stderr
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(done.stdout) if each}


class ApiError(Exception):
    """The API server has refused a request."""


class ControlPlane:
    """The administrator's access."""

    def __init__(self, home, host):
        self.home, self.host, self.port = home, host, free_port()
        authority = CertificateAuthority()
        issued = authority.issue("CN=kubernetes", [host])
        self._token = secrets.token_hex(16)
        self._url = f"https://{host}:{self.port}"
        (home / "ca.crt").write_bytes(authority.certificate_pem)
        (home / "tls.crt").write_bytes(issued.certificate_pem)
        (home / "tls.key").write_bytes(issued.key_pem)
        (home / "tokens").write_text(f"{self._token},admin,admin,system:masters\n")
        config = {
            "clusters": [{"name": "test", "cluster": {"server": self._url, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (home / "kubeconfig").write_text(json.dumps(config))
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=home / "ca.crt"))
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)

    def open(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        request = urllib.request.Request(self._url + path, body and json.dumps(body).encode(), headers, method=method)
        try:
            return self._opener.open(request, timeout=LIMIT_S)
        except urllib.error.HTTPError as error:
            with error:
                raise ApiError(f"{method} {path}: {error.read().decode()}") from None

    def request(self, method, path, body=None):
        with self.open(method, path, body) as response:
            # Such as a deprecated field, or a pod template that the namespace's security level would refuse.
            assert method != "POST" or "Warning" not in response.headers, response.headers["Warning"]
            return json.load(response)

    def has(self, path):
        try:
            with self.open("GET", path):
                return True
        except (ApiError, OSError):
            return False

    def create(self, manifest, query=""):
        """Unknown and repeated fields are errors."""
        version, namespace = manifest["apiVersion"], manifest["metadata"].get("namespace")
        kind = manifest["kind"].lower()
        plural = {"networkpolicy": "networkpolicies", "ingress": "ingresses"}.get(kind, f"{kind}s")
        path = f"/{'api' if version == 'v1' else 'apis'}/{version}{f'/namespaces/{namespace}' if namespace else ''}"
        return self.request("POST", f"{path}/{plural}?fieldValidation=Strict&{query}", manifest)

    def add_namespace(self, name):
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        wait_until(lambda: self.has(f"/api/v1/namespaces/{name}/serviceaccounts/default"), "controllers run", LIMIT_S)


@contextmanager
def control_plane(home, host):
    """``host`` is the tests' end of a private bridge."""
    api = ControlPlane(home, host)
    store, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    with ExitStack() as stack:

        def start(program, options):
            command = ["setpriv", "--pdeathsig", "KILL", _PROGRAMS / program, *options.split()]
            with (home / f"{program}.log").open("w") as log:
                process = subprocess.Popen(command, cwd=home, env={"GOGC": "300"}, stdout=log, stderr=log)
            stack.callback(process.wait)
            stack.callback(process.kill)
            return process

        start(
            "etcd",
            f"--listen-client-urls={store} --advertise-client-urls={store} --listen-peer-urls={peers} --unsafe-no-fsync"
            f" --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}"
            # A request expires after twice this time and five seconds.
            " --election-timeout=13000",
        )
        wait_until(lambda: "ready to serve client" in (home / "etcd.log").read_text(), "etcd is ready", LIMIT_S)
        options = (
            f"--etcd-servers={store} --bind-address={host} --advertise-address={host} --secure-port={api.port}"
            " --tls-cert-file=tls.crt --tls-private-key-file=tls.key --token-auth-file=tokens --authorization-mode=RBAC"
            " --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key --watch-cache=false"
            " --service-account-issuer=test --service-cluster-ip-range=198.19.0.0/24"
            " --enable-priority-and-fairness=false"
        )
        # It gives up if a stalled host delays a step of its start.
        for _ in range(3):
            server = start("kube-apiserver", options)
            wait_until(lambda run=server: run.poll() or api.has("/readyz"), "the API server is ready", LIMIT_S)
            if server.poll() is None:
                break
        assert server.poll() is None, (home / "kube-apiserver.log").read_text()[-3000:]
        start(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
            " --controllers=statefulset,deployment,replicaset,job,namespace,serviceaccount,garbagecollector",
        )
        yield api
