"""The screens of SCRAM users, ACLs and quotas. Only an admin can change them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.console.api import api, object_in
from corral.console.audit import audit
from corral.console.messaging import acls, security
from corral.system.http.users import Role

if TYPE_CHECKING:
    from corral.console.api import Call


async def _list_users(call: Call) -> object:
    return await security.list_users(call.cluster.brokers)


async def _save_user(call: Call) -> object:
    given = await call.json()
    audit(call, "sets the password of the SCRAM user", str(given["name"]))
    await security.save_user(call.cluster.brokers, given["name"], given["mechanism"], given["password"])
    return {}


async def _delete_user(call: Call) -> object:
    audit(call, "deletes the SCRAM user", call.parameter("name"))
    await security.delete_user(call.cluster.brokers, call.parameter("name"))
    return {}


async def _list_acls(call: Call) -> object:
    return await acls.list_acls(call.cluster.brokers, call.request.query_params.get("topic"))


async def _add_acl(call: Call) -> object:
    binding = acls.parse_acl(await call.json(), is_new=True)
    audit(call, "adds the ACL", acls.describe_acl(binding))
    await acls.add_acl(call.cluster.brokers, binding)
    return {}


async def _delete_acl(call: Call) -> object:
    binding = acls.parse_acl(await call.json(), is_new=False)
    audit(call, "deletes the ACL", acls.describe_acl(binding))
    await acls.delete_acl(call.cluster.brokers, binding)
    return {}


async def _list_topic_acls(call: Call) -> object:
    """The ACLs of one topic, in the form of earlier releases."""
    found = (await acls.list_acls(call.cluster.brokers, call.parameter("name")))["acls"]
    return {"rules": found and [{key: value for key, value in acl.items() if key != "type"} for acl in found]}


async def _list_quotas(call: Call) -> object:
    return await security.list_quotas(call.cluster.brokers)


async def _change_quotas(call: Call) -> object:
    given = await call.json()
    entity, limits = object_in(given, "entity"), object_in(given, "limits")
    audit(call, f"sets the quotas {limits!r} of", str(entity))
    await security.change_quotas(call.cluster.brokers, entity, limits)
    return {}


ROUTES: Final = [
    api("{cluster}/users", _list_users),
    api("{cluster}/users", _save_user, method="POST", role=Role.ADMIN),
    api("{cluster}/users", _delete_user, method="DELETE", role=Role.ADMIN),
    api("{cluster}/acls", _list_acls),
    api("{cluster}/acls/add", _add_acl, method="POST", role=Role.ADMIN),
    api("{cluster}/acls/delete", _delete_acl, method="POST", role=Role.ADMIN),
    api("{cluster}/topic/rules", _list_topic_acls),
    api("{cluster}/topic/rules/add", _add_acl, method="POST", role=Role.ADMIN),
    api("{cluster}/topic/rules/delete", _delete_acl, method="POST", role=Role.ADMIN),
    api("{cluster}/quotas", _list_quotas),
    api("{cluster}/quotas", _change_quotas, method="POST", role=Role.ADMIN),
]
