"""The preStop hook: a deleted pod keeps serving until its stop is safe.

A rolling update and ``kubectl delete`` ignore disruption budgets, and ``kubectl scale`` runs no Helm hook.
"""

from __future__ import annotations

import socket
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from corral.ops.container.variables import ADMIN_PORT
from corral.ops.pods.settings import own_ordinal
from corral.system import timeouts
from corral.system.backoff import Backoff
from corral.system.http.client import fetch
from corral.system.net.address import Address

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from corral.ops.pods.api import KubernetesApi, Pod

_LOCAL: Final = "127.0.0.1"
UNREADY_S: Final = 300.0
"""A pod that is not ready for this long may stop. Otherwise no upgrade could repair a cluster that is down."""
HUNG_S: Final = 60.0
"""A server that does not respond for this long serves no client. The liveness probe has ended with the deletion."""


def probe(host: str, path: str) -> str | None:
    """Why a route of a server's admin port fails; None if it succeeds."""
    url = f"http://{Address(host, int(ADMIN_PORT))}{path}"
    try:
        response = fetch(url, timeout_s=timeouts.remote_s(), max_bytes=1 << 20, uses_proxy=False)
    except OSError as error:
        return f"{path} does not respond: {error}"
    return None if response.is_success else "; ".join(response.body.decode(errors="replace").splitlines()) or path


def _is_unknown_name(host: str) -> bool:
    try:
        # The dot keeps a search domain with a wildcard from matching.
        socket.getaddrinfo(f"{host}.", None)
    except socket.gaierror as error:
        return error.errno in (socket.EAI_NONAME, socket.EAI_NODATA)
    return False


class StopGuard:
    """``drain`` empties the brokers from an id on, and returns why it could not. None: the pod has no broker."""

    def __init__(
        self, environment: Mapping[str, str], api: KubernetesApi, drain: Callable[[int], str | None] | None
    ) -> None:
        self._ordinal = own_ordinal(environment)
        self._name = f"{environment['CORRAL_STATEFUL_SET']}-{self._ordinal}"
        self._service = environment["CORRAL_POD_DOMAIN"]
        self._api = api
        self._drain = drain
        # These two outlast the access to the API, because the kubelet does not renew the token of a deleted pod.
        self._replicas = self._ordinal + 1
        self._earlier: list[Pod] = []

    def wait(
        self, limit_s: float, report: Callable[[str], None], clock: Callable[[], float], sleep: Callable[[float], None]
    ) -> str | None:
        """Returns None when the stop is safe, or the last obstacle when the wait is given up."""
        # The first pause lets every pod that is deleted in the same second appear in the queue.
        backoff = Backoff(1.0, 5.0, timeout_s=limit_s, clock=clock)
        ready_at = live_at = clock()
        reported = None
        while True:
            sleep(backoff.next())
            try:
                obstacle = self._find_obstacle()
            except Exception as error:
                # Kubernetes stops a pod whose hook fails.
                obstacle = f"the check has failed with {type(error).__name__}: {error}"
            if obstacle is None:
                return None
            if obstacle != reported:
                report(reported := obstacle)
            if probe(_LOCAL, "/readyz") is None:
                ready_at = live_at = clock()
            elif probe(_LOCAL, "/livez") is None:
                live_at = clock()
            if backoff.expired or clock() - ready_at >= UNREADY_S or clock() - live_at >= HUNG_S:
                return obstacle

    def _find_obstacle(self) -> str | None:
        try:
            if self._api.is_configured:
                wanted = self._api.stateful_set()
                # No pod is left to serve if all are to be idle, or there are to be none.
                if len(wanted.idle) == wanted.replicas or self._api.is_namespace_terminating():
                    return None
                self._replicas = wanted.replicas
                queue = self._api.terminating_pods(wanted.selector)
                self._earlier = list(takewhile(lambda pod: pod.name != self._name, queue))
        except (FileNotFoundError, PermissionError):
            # An uninstall deletes the Role too. The missing Service tells it from a mistake in the permissions.
            # The pod's own name cannot, because the kubelet has written it into /etc/hosts.
            if _is_unknown_name(self._service):
                return None
        except OSError as error:
            return f"the Kubernetes API does not tell whether other pods are stopping: {error}"
        obstacle = self._find_earlier_pod()
        if obstacle is None and self._drain is not None and self._ordinal >= self._replicas:
            obstacle = self._drain(self._replicas)
        return obstacle or probe(_LOCAL, "/safe-to-stop?lenient")

    def _find_earlier_pod(self) -> str | None:
        """Two pods that ask at the same moment would each count on the other."""
        # A pod on a lost machine stays in the API. By its name, a running pod would look lost while the DNS fails.
        self._earlier = [pod for pod in self._earlier if pod.ip and probe(pod.ip, "/livez") is None]
        return f"{self._earlier[0].name} stops first" if self._earlier else None
