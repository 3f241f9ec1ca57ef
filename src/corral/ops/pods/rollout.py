"""Waits until the pods of a release are up to date and ready, restarts them, and notices those that crash."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from corral.ops.pods.errors import FinalError
from corral.ops.pods.idle import is_idle
from corral.system.backoff import Backoff

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from corral.ops.pods.api import KubernetesApi, Pod, StatefulSet

ROLLOUT_S: Final = 86400.0
_CRASHES: Final = 2
"""One may be an accident, such as a name that was not in the DNS yet."""


class Rollout:
    """Each method raises OSError if the Kubernetes API refuses it."""

    def __init__(self, environment: Mapping[str, str], api: KubernetesApi, report: Callable[[str], None]) -> None:
        self._api, self._report = api, report
        self._release = environment["CORRAL_RELEASE"]
        self.components = environment["CORRAL_COMPONENTS"].split(",")
        self._first_restarts: dict[str, int] = {}
        """By the uid of a pod. Crashes from before this Job may have a cause that is repaired by now."""

    def restart(self, components: Collection[str], token: str) -> None:
        """Let Kubernetes replace the pods in turn. A repetition with the same token does nothing."""
        for component in self.components:
            if component in components:
                self._api.annotate_pods(f"{self._release}-{component}", "corral/restart", token)

    def wait(self, limit_s: float = ROLLOUT_S) -> bool:
        """Whether all pods are up to date and ready within the limit. Raises FinalError for one that keeps crashing."""
        return self._wait(self._find_unready, limit_s)

    def hold_idle_pods(self) -> list[str]:
        """Stop the servers of the pods that are to be idle, and return the names of these pods."""
        workloads = self._workloads()
        held = {f"{name}-{number}": each.selector for name, each in workloads.items() for number in sorted(each.idle)}
        deleted: set[str] = set()

        def find_running() -> str | None:
            pods = {pod.name: pod for selector in set(held.values()) for pod in self._api.pods(selector)}
            running = [name for name in held if name not in pods or not is_idle(pods[name].ip)]
            for name in set(running) - deleted:
                deleted.add(name)
                if name in pods:
                    self._api.delete_pod(name)
            return f"waiting until {', '.join(running)} is idle; its log says why it goes on" if running else None

        if not self._wait(find_running, ROLLOUT_S):
            raise FinalError(f"gave up waiting until {', '.join(held)} is idle")
        return list(held)

    def _workloads(self) -> dict[str, StatefulSet]:
        names = [f"{self._release}-{component}" for component in self.components]
        return {name: self._api.workload(name) for name in names}

    def _find_unready(self) -> str | None:
        reasons = []
        for name, workload in self._workloads().items():
            if not workload.is_rolled_out:
                pods = self._api.pods(workload.selector)
                self._check_crashes(workload, pods)
                problems = [f"{pod.name}: {pod.problem}" for pod in pods if pod.problem]
                reasons.append("; ".join([f"{name} has {workload.ready} of {workload.replicas} ready", *problems]))
        return f"waiting until all pods are up to date and ready: {'; '.join(reasons)}" if reasons else None

    def _check_crashes(self, workload: StatefulSet, pods: list[Pod]) -> None:
        """An outdated pod may crash, because the upgrade may be its repair."""
        # The status of a Deployment does not name the revision.
        newest = max(pods, key=lambda pod: pod.created).revision if pods else ""
        for pod in pods:
            first = self._first_restarts.setdefault(pod.uid, pod.restarts)
            is_current = workload.is_observed and pod.revision == (workload.revision or newest)
            if is_current and pod.crash and pod.restarts >= max(_CRASHES, first + 1):
                raise FinalError(f"{pod.name} crashes repeatedly, last with {pod.crash}")

    def _wait(self, find_reason: Callable[[], str | None], limit_s: float) -> bool:
        backoff = Backoff(0.5, 3.0, timeout_s=limit_s)
        reported = None
        while True:
            try:
                reason = find_reason()
            except (FileNotFoundError, PermissionError):
                raise
            except OSError as error:
                reason = f"waiting for the Kubernetes API: {error}"
            if reason is None:
                return True
            if reason != reported:
                self._report(reported := reason)
            if backoff.expired:
                return False
            time.sleep(backoff.next())
