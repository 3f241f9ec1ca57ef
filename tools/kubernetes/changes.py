"""The steps that an operator plans. No client may get an error during them."""

from __future__ import annotations

import json
import re
import secrets

from tests.support.interop.images import PYTHON
from tools.kubernetes import clients
from tools.kubernetes.node import HOME

INSTALL = "install shop deploy/helm/corral"
_NEXT_CA = HOME / "next-ca.crt"


def install(release):
    """Install all components with the small image, and with declared topics and users."""
    release.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    release.read(f"kubectl create secret generic users --from-literal=alice={secrets.token_hex()}")
    release.read(f"kubectl create secret generic billing --from-literal=password={secrets.token_hex()}")
    notes = release.helm(f"{INSTALL} --values tools/kubernetes/values.yaml")
    release.wait_until_ready()
    # The chart has no such Service, because ZooKeeper's clients usually run in the cluster.
    ports = json.dumps({"spec": {"type": "NodePort", "ports": [{"port": 2281, "nodePort": clients.ZOOKEEPER_PORT}]}})
    release.read(f"kubectl expose service shop-ensemble --name=zookeeper --overrides='{ports}'")
    # As the manual says, clients trust the next CA before it is used.
    new_ca = "openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=shop-2"
    release.read(f"{new_ca} -keyout {_NEXT_CA.with_suffix('.key')} -out {_NEXT_CA}")
    clients.TRUSTED.write_text(release.secret("shop-tls", "ca.crt") + _NEXT_CA.read_text())

    commands = re.findall(r"kubectl .* exec .*", notes)
    assert commands, notes
    for command in commands:
        release.run(command)
    assert release.run("kubectl exec shop-kafka-0 -- python -V").startswith(f"Python {PYTHON}.")
    for pod in ("shop-kafka-0", "shop-ensemble-0"):
        release.run(f"kubectl exec {pod} -- corral status")
    login = clients.kafka_settings("billing", release.secret("billing", "password"))
    assert sorted(clients.metadata(login).topics) == ["invoices", "orders"], "the user sees what its ACLs allow"
    assert "2592000000" in release.run("kubectl exec shop-kafka-0 -- corral topic describe invoices")
    clients.register_schema(release)
    clients.check_web_servers(release)


def grow(release):
    """Add a broker, which gets its share of the replicas, and an observer."""
    before = _servers(release)
    release.upgrade("--set kafka.replicas=4,ensemble.replicas=4")
    replicas = clients.replicas_by_broker(release)
    assert list(replicas) == [0, 1, 2, 3], replicas
    assert min(replicas.values()) >= max(replicas.values()) / 2, replicas
    assert "observer" in release.run("kubectl exec shop-ensemble-3 -- corral status")
    assert before.items() <= _servers(release).items(), "no old server has restarted"


def shrink(release):
    """Remove them again."""
    total = sum(clients.replicas_by_broker(release).values())
    release.upgrade("--set kafka.replicas=3,ensemble.replicas=3")
    assert clients.replicas_by_broker(release) == dict.fromkeys(range(3), total // 3)


def wrong_setting(release):
    """A wrong setting fails the upgrade, and neither that nor the rollback stops a server."""
    before = _servers(release)
    status, output = release.try_upgrade(r"--set 'kafka.config.log\.retention\.hours=7d'")
    assert status != 0, output
    assert "log.retention.hours" in release.run("kubectl logs job/shop-drain")
    release.helm("rollback shop")
    assert _servers(release) == before


def passwords(release):
    """One upgrade changes the passwords of admin and of the nodes."""
    old = clients.admin_password(release)
    new = {"admin-password": secrets.token_hex(), "node-password": secrets.token_hex()}
    release.run("kubectl patch secret shop-auth --patch-file=/dev/stdin", json.dumps({"stringData": new}))
    release.upgrade()
    assert clients.metadata(clients.kafka_settings("admin", old)) == "_AUTHENTICATION"
    assert "orders" in clients.metadata(clients.kafka_settings("admin", new["admin-password"])).topics
    release.run("kubectl exec shop-kafka-0 -- corral cluster status")
    release.run("kubectl exec shop-ensemble-0 -- corral shell ls /")
    clients.check_web_servers(release)


def new_ca(release):
    """One upgrade replaces the CA."""
    old_ca = HOME / "old-ca.crt"
    old_ca.write_text(release.secret("shop-tls", "ca.crt"))
    release.run(f"kubectl create secret tls shop-ca-2 --cert {_NEXT_CA} --key {_NEXT_CA.with_suffix('.key')}")
    release.upgrade("--set tls.caSecret=shop-ca-2")
    password = clients.admin_password(release)
    assert "orders" in clients.metadata(clients.kafka_settings("admin", password, _NEXT_CA)).topics
    assert clients.metadata(clients.kafka_settings("admin", password, old_ca)) == "_SSL"
    clients.check_web_servers(release)


def new_image(release):
    """Replace every pod by one with the default image."""
    release.upgrade("--set image.tag=complete")
    release.wait(
        lambda pods: {pod.image for pod in pods.values() if not pod.is_job} == {"localhost/corral:complete"},
        "all pods are new",
    )
    release.wait_until_ready()
    clients.check_web_servers(release)


def _servers(release):
    """What changes when a server restarts."""
    return {name: (pod.uid, pod.restarts) for name, pod in release.pods().items() if re.search("kafka|ensemble", name)}
