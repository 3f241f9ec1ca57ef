"""The steps that change the passwords and the CA of a release, and the Job's watch over its pods."""

from __future__ import annotations

import itertools
import random
from unittest import mock

import pytest

from corral.ops.container import volumes
from corral.ops.pods import rollout, upgrade
from corral.ops.pods.api import KubernetesApi, StatefulSet, _pod_of
from corral.ops.pods.certificates import check_certificate
from corral.ops.pods.credentials import PARTS, Credentials
from corral.ops.pods.errors import FinalError
from corral.ops.pods.rotation import ALL, certificate_step, password_step
from corral.ops.pods.secrets import AUTH, AUTH_IN_USE, TLS, TLS_IN_USE, USERS, write_certificates
from corral.system.tls.certificate_authority import CertificateAuthority

SECURED = {"CORRAL_SECURITY_PROTOCOL": "SASL_SSL"}
NOTHING = {name: {} for name in (AUTH, AUTH_IN_USE, TLS, TLS_IN_USE, USERS)}


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr(volumes, "ROOT", tmp_path)


def passwords(node, admin="a"):
    return {"cluster-id": "c", "admin-password": admin, "node-password": node}


def certificate(name, days=9):
    authority = CertificateAuthority(name)
    issued = authority.issue("CN=shop", ["pod"], days=days)
    files = {"ca.crt": authority.certificate_pem, "tls.crt": issued.certificate_pem, "tls.key": issued.key_pem}
    return {key: content.decode() for key, content in files.items()}


def play(rng, kind, choices, find_step, start, check):
    """The operator changes the Secret, and pods restart, at any time: also in the middle of a rotation."""
    copy = f"{kind}-in-use"
    secrets = NOTHING | {kind: choices[0]}
    pods = {component: [start(secrets)] * 2 for component in sorted(ALL)}
    for turn in range(30):
        if secrets[copy] and turn < 20 and rng.random() < 0.3:
            secrets = secrets | {kind: rng.choice(choices)}
        pods[rng.choice(sorted(ALL))][0] = start(secrets)
        check(pods, secrets)
        step = find_step(Credentials(SECURED, secrets))
        if step is None and turn >= 20:
            return pods, secrets
        if step is not None:
            secrets = secrets | {copy: step.copy}
            for component, number in itertools.product(sorted(step.restarts), (1, 0)):
                pods[component][number] = start(secrets)
                check(pods, secrets)
    raise AssertionError("the steps do not end")


@pytest.mark.parametrize("seed", range(10))
def test_every_pod_can_log_in_while_passwords_change(seed):
    def check(pods, secrets):
        stored = Credentials(SECURED, secrets).kafka_users().items()
        for component, part in (("kafka", "node"), ("controller", "node"), ("console",) * 2, ("registry",) * 2):
            assert all(pod.login(part) in stored for pod in pods[component])
        for one, other in itertools.product(pods["ensemble"], repeat=2):
            assert one.login("node") in other.accepted("node").items()
        for console, server in itertools.product(pods["console"], pods["ensemble"] + pods["registry"]):
            assert not console.has_own_users or console.login("console") in server.accepted("console").items()

    choices = [passwords("n1"), passwords("n2"), passwords("n3", "b")]
    pods, secrets = play(random.Random(seed), AUTH, choices, password_step, lambda s: Credentials(SECURED, s), check)
    for pod in pods["ensemble"] + pods["registry"]:
        assert set(pod.accepted("node").values()) == {secrets[AUTH]["node-password"]}
        assert pod.admin.password == secrets[AUTH]["admin-password"]
    assert len({pods["console"][0].login(part) for part in PARTS}) == len(PARTS)


@pytest.mark.parametrize("seed", range(3))
def test_every_pod_trusts_the_others_while_the_ca_changes(seed):
    choices = [certificate(name) for name in "abc"]

    def start(secrets):
        """The CA of the pod's certificate, and those that it trusts."""
        directory = Credentials(SECURED, secrets).tls_directory
        own, trusted = ((directory / name).read_text() for name in ("tls.crt", "ca.crt"))
        (issuer,) = (number for number, each in enumerate(choices) if each["tls.crt"] in own)
        return issuer, {number for number, each in enumerate(choices) if each["ca.crt"] in trusted}

    def check(pods, _):
        running = list(itertools.chain(*pods.values()))
        assert all(issuer in trusted for (issuer, _), (_, trusted) in itertools.product(running, repeat=2))

    pods, secrets = play(random.Random(seed), TLS, choices, lambda each: certificate_step(each, ""), start, check)
    wanted = choices.index(secrets[TLS])
    assert list(pods.values()) == [[(wanted, {wanted})] * 2] * len(ALL)


@pytest.mark.parametrize(("name", "days", "is_held"), [("own", 9, False), ("other", 9, True), ("other", -1, False)])
def test_a_pod_follows_its_secret_unless_that_is_another_one(name, days, is_held):
    """cert-manager changes a Secret without an upgrade. An expired certificate is worth no rotation."""
    copy = certificate_step(Credentials(SECURED, NOTHING | {TLS: certificate("a", days)}), "own").copy
    secrets = NOTHING | {TLS: certificate("b"), TLS_IN_USE: copy}
    assert Credentials(SECURED | {"CORRAL_OWN_TLS_SECRET": name}, secrets).holds_certificates == is_held


def test_an_upgrade_that_looks_like_an_install_waits_for_the_restarts_of_a_new_ca(monkeypatch):
    old = certificate_step(Credentials(SECURED, NOTHING | {TLS: certificate("a")}), "old").copy
    stored = {"new": certificate("b"), "shop-tls-in-use": old}

    def change(name, _, changes):
        stored[name] = {key: text for key, text in (stored[name] | changes).items() if text is not None}

    api = mock.Mock(KubernetesApi, change_secret=change, secret=lambda name: (dict(stored[name]), "1"))
    pods = mock.Mock(components=["ensemble"], hold_idle_pods=list, wait=lambda limit_s=3600: limit_s >= 3600)
    monkeypatch.setattr(upgrade, "_INSTALL_S", 0)
    monkeypatch.setattr(upgrade, "KubernetesApi", lambda _: api)
    monkeypatch.setattr(upgrade, "Rollout", lambda *_: pods)
    monkeypatch.setattr(upgrade, "check_certificate", lambda *_: None)
    environment = {"CORRAL_SECURITY_PROTOCOL": "SSL", "CORRAL_RELEASE": "shop", "CORRAL_DOMAIN": "d"}
    environment |= {"CORRAL_TLS_SECRET": "new", "CORRAL_OWN_TLS_SECRET": "new"}
    upgrade.Upgrade(environment, print).after(0, balances=False, is_install=True, apply_arguments=())
    assert pods.restart.call_count >= 3
    assert stored["shop-tls-in-use"].keys() == old.keys()
    assert stored["shop-tls-in-use"]["ca.crt"] == stored["new"]["ca.crt"]


def test_the_copy_of_an_earlier_cluster_does_not_count():
    copy = password_step(Credentials(SECURED, NOTHING | {AUTH: passwords("old")})).copy
    secrets = NOTHING | {AUTH: passwords("new") | {"cluster-id": "d"}, AUTH_IN_USE: copy}
    assert Credentials(SECURED, secrets).login("node") == ("node", "new")


def test_a_certificate_that_pods_could_not_use_is_refused():
    good, other = certificate("a"), certificate("b")
    check_certificate(good, ["pod"])
    assert write_certificates("kept", good).joinpath("tls.key").stat().st_mode & 0o077 == 0
    for secret, host, message in (
        (good, "stranger", "Hostname mismatch"),
        (good | {"ca.crt": other["ca.crt"]}, "pod", "verify failed"),
        (good | {"tls.key": other["tls.key"]}, "pod", "private key"),
        (certificate("c", -1), "pod", "expired"),
        ({"tls.crt": "", "tls.key": ""}, "pod", "lacks the key 'ca.crt'"),
    ):
        with pytest.raises(FinalError, match=message):
            check_certificate(secret, [host])


@pytest.mark.parametrize(
    ("revision", "restarts", "exit_code", "fails"),
    [
        ("new", [0, 1, 2], 1, True),
        ("new", [0, 1, 1], 1, False),
        ("new", [7, 7, 7], 1, False),
        ("new", [7, 7, 8], 137, True),
        ("new", [0, 1, 2], 0, False),
        ("old", [0, 1, 2], 1, False),
    ],
)
def test_a_pod_that_keeps_crashing_ends_the_wait(monkeypatch, revision, restarts, exit_code, fails):
    def pods(count):
        labels = {"app.kubernetes.io/component": "kafka", "controller-revision-hash": revision}
        ended = {"terminated": {"exitCode": exit_code, "reason": "Error", "message": "No space left on device"}}
        container = {"name": "kafka", "restartCount": count, "ready": False, "lastState": ended}
        metadata = {"name": "shop-kafka-2", "uid": "u", "creationTimestamp": "t", "labels": labels}
        return [_pod_of({"metadata": metadata, "status": {"containerStatuses": [container]}})]

    monkeypatch.setattr(rollout.time, "sleep", lambda _: None)
    api = mock.Mock(KubernetesApi)
    api.workload.side_effect = [StatefulSet(3, is_done, "", revision="new") for is_done in (False, False, False, True)]
    api.pods.side_effect = map(pods, restarts)
    watch = rollout.Rollout({"CORRAL_RELEASE": "shop", "CORRAL_COMPONENTS": "kafka"}, api, print)
    if fails:
        with pytest.raises(FinalError, match=rf"shop-kafka-2 crashes .* status {exit_code} .*\nNo space left"):
            watch.wait()
    else:
        assert watch.wait()
