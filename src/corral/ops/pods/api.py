"""The few objects that a pod reads from the Kubernetes API."""

from __future__ import annotations

import json
import ssl
from datetime import datetime
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import quote

from corral.ops.container.volumes import path_of
from corral.system.http.client import fetch
from corral.system.net.address import Address

if TYPE_CHECKING:
    from collections.abc import Mapping

_ACCOUNT: Final = "/var/run/secrets/kubernetes.io/serviceaccount"
_TIMEOUT_S: Final = 30.0
_MAX_BYTES: Final = 64 << 20


class StatefulSet(NamedTuple):
    """The wanted number of pods, which is 0 during a deletion, and their label selector."""

    replicas: int
    is_rolled_out: bool
    selector: str
    ready: int = 0


class Pod(NamedTuple):
    """``ip`` is empty if the pod has not started."""

    name: str
    ip: str


class KubernetesApi:
    """Uses the pod's ServiceAccount. Each method raises FileNotFoundError, PermissionError or another OSError."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment

    @property
    def is_configured(self) -> bool:
        """Whether the process runs in Kubernetes and has a token."""
        return "KUBERNETES_SERVICE_HOST" in self._environment and (path_of(_ACCOUNT) / "token").exists()

    def stateful_set(self) -> StatefulSet:
        """The StatefulSet that this pod belongs to, or that this Job is for."""
        found = self._get("/apis/apps/v1/namespaces/{}/statefulsets/" + self._environment["CORRAL_STATEFUL_SET"])
        metadata, spec, status = found["metadata"], found["spec"], found["status"]
        counts = {status.get(name, 0) for name in ("replicas", "updatedReplicas", "readyReplicas")}
        return StatefulSet(
            0 if "deletionTimestamp" in metadata else spec["replicas"],
            status.get("observedGeneration") == metadata["generation"] and counts == {spec["replicas"]},
            ",".join(f"{name}={value}" for name, value in spec["selector"]["matchLabels"].items()),
            status.get("readyReplicas", 0),
        )

    def is_namespace_terminating(self) -> bool:
        """Since version 1.33, Kubernetes deletes nothing else of a namespace before its pods have stopped."""
        return "deletionTimestamp" in self._get("/api/v1/namespaces/{}")["metadata"]

    def terminating_pods(self, selector: str) -> list[Pod]:
        """The pods that are being deleted, the earliest first. The times have whole seconds."""
        deleted = []
        for item in self._get("/api/v1/namespaces/{}/pods?labelSelector=" + quote(selector))["items"]:
            metadata = item["metadata"]
            if end := metadata.get("deletionTimestamp"):
                # The timestamp is the end of the grace period.
                began = datetime.fromisoformat(end).timestamp() - metadata.get("deletionGracePeriodSeconds", 0)
                deleted.append((began, Pod(metadata["name"], item["status"].get("podIP", ""))))
        return [pod for _, pod in sorted(deleted)]

    def node_labels(self) -> dict[str, str]:
        """The labels of the machine that this pod runs on."""
        return dict(self._get("/api/v1/nodes/" + self._environment["CORRAL_NODE_NAME"])["metadata"].get("labels", {}))

    def _get(self, path: str) -> Any:
        if not self.is_configured:
            raise OSError("this container has no access to the Kubernetes API")
        account, environment = path_of(_ACCOUNT), self._environment
        server = Address(environment["KUBERNETES_SERVICE_HOST"], int(environment["KUBERNETES_SERVICE_PORT"]))
        context = ssl.create_default_context(cafile=account / "ca.crt")
        # The CAs of older clusters lack extensions that Python demands from 3.13 on.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        path = path.format((account / "namespace").read_text().strip())
        response = fetch(
            f"https://{server}{path}",
            headers={"Authorization": f"Bearer {(account / 'token').read_text().strip()}"},
            timeout_s=_TIMEOUT_S,
            max_bytes=_MAX_BYTES,
            context=context,
            uses_proxy=False,
        )
        if response.status == HTTPStatus.NOT_FOUND:
            raise FileNotFoundError(f"the Kubernetes API does not have {path}")
        if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            raise PermissionError(f"the Kubernetes API refuses {path} to this pod")
        return json.loads(response.successful_body())
