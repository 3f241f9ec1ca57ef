"""The steps that change the passwords and the CA of a release while it serves.

Pods do not use the operator's Secrets as they are, but copies that the last Job of an upgrade keeps. For a secret that
pods show to each other, the copy goes through three steps, with a rolling restart after each:

1. all pods accept the new value, too;
2. all pods show the new value, and still accept the old one;
3. no pod accepts the old value.

Pods of two adjacent steps work together, so a pod may restart at any time, and so may the Job.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.ops.pods.certificates import expiry_of
from corral.ops.pods.credentials import OTHER_SLOT
from corral.ops.pods.secrets import AUTH_IN_USE, TLS, TLS_IN_USE

if TYPE_CHECKING:
    from corral.ops.pods.credentials import Credentials
    from corral.ops.pods.secrets import Secret

WEB: Final = frozenset({"console", "registry"})
_WITH_USER_FILES: Final = frozenset({"ensemble", "registry"})
"""These read at their start which logins they accept. Kafka's nodes take them from the metadata."""
ALL: Final = WEB | {"kafka", "controller", "ensemble"}


class Step(NamedTuple):
    """The next content of a copy, the components that must restart for it, and a line for the log."""

    copy: Secret
    restarts: frozenset[str] = frozenset()
    purpose: str = ""


def password_step(credentials: Credentials) -> Step | None:
    """None if the passwords are those of the operator's Secrets. Raises OpsError."""
    copy = credentials.secrets[AUTH_IN_USE]
    wanted = {key: credentials.wanted(key) for key in ("cluster-id", "admin-password", "node-password")}
    wanted["users"] = hashlib.sha256(json.dumps(credentials.users(), sort_keys=True).encode()).hexdigest()
    if copy.get("cluster-id") != wanted["cluster-id"]:
        return Step(wanted | {"slot": "1"})
    if "own-users" not in copy:
        return Step(copy | {"own-users": "true"}, WEB, "the Jobs, the console and the registry get their own users")
    step = _node_password_step(copy, wanted["node-password"])
    for key, restarts, purpose in (
        ("admin-password", WEB | {"ensemble"}, "admin gets the new password"),
        ("users", {"ensemble"}, "the users of auth.usersSecret get their passwords"),
    ):
        if copy[key] != wanted[key]:
            purposes = "; ".join(filter(None, (step.purpose, purpose)))
            step = Step(step.copy | {key: wanted[key]}, step.restarts | restarts, purposes)
    return None if step.copy == copy else step


def _node_password_step(copy: Secret, wanted: str) -> Step:
    if "previous-password" in copy:
        return Step(_without(copy, "previous-password"), _WITH_USER_FILES, "the old password of the nodes is refused")
    if copy["node-password"] == wanted:
        if "next-password" in copy:
            return Step(_without(copy, "next-password"), _WITH_USER_FILES, "the nodes keep their password")
        return Step(copy)
    if copy.get("next-password") != wanted:
        return Step(copy | {"next-password": wanted}, _WITH_USER_FILES, "the new password of the nodes is accepted")
    changes = {"previous-password": copy["node-password"], "node-password": wanted, "slot": OTHER_SLOT[copy["slot"]]}
    return Step(_without(copy, "next-password") | changes, ALL, "the nodes use their new password")


def certificate_step(credentials: Credentials, source: str) -> Step | None:
    """None if the pods use the mounted Secret. ``source`` is its name if it is the operator's own. Raises OpsError."""
    copy, secret = credentials.secrets[TLS_IN_USE], credentials.secrets[TLS]
    wanted = {key: secret[key] for key in ("tls.crt", "tls.key", "ca.crt")}
    wanted |= {"source": source, "expires": str(expiry_of(secret["tls.crt"]))}
    if "previous-ca.crt" in copy:
        return Step(_without(copy, "previous-ca.crt"), ALL, "the old CA is no longer trusted")
    if credentials.holds_certificates:
        if copy.get("next-ca.crt") != wanted["ca.crt"]:
            return Step(copy | {"next-ca.crt": wanted["ca.crt"]}, ALL, "the new CA is trusted")
        return Step(wanted | {"previous-ca.crt": copy["ca.crt"]}, ALL, "the pods show the certificate of the new CA")
    if "next-ca.crt" in copy:
        return Step(wanted, ALL, "the CA stays")
    return None if copy == wanted else Step(wanted)


def _without(copy: Secret, key: str) -> Secret:
    return {name: value for name, value in copy.items() if name != key}
