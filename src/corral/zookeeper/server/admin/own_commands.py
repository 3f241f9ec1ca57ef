"""Commands that Apache's server does not have: for the console, and for other clients of the admin port.

They may wait for a thread or another process, and they may change something. So they are apart from the others.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from corral.jute.ops import OpCode, Permission
from corral.jute.paths import ROOT
from corral.jute.records import Acl, Id
from corral.system.child_python import python_command
from corral.system.settings.errors import ConfigError
from corral.system.tls.key_stores import read_key
from corral.zookeeper.server.admin import commands

if TYPE_CHECKING:
    from corral.zookeeper.server.admin.callers import Caller
    from corral.zookeeper.server.admin.facts import Subject
    from corral.zookeeper.server.administered import AdministeredServer

_HISTORIES_MAX: Final = 4
"""Each of them is a process."""
_histories: set[object] = set()
_HISTORY_S: Final = 60.0
_UNKNOWN: Final = "The log does not say who was allowed to read this."
_CLOSED: Final = "Not authorized: the ACL of this znode does not allow reading it"
_REFUSED: Final = "The ACL of that time does not let the console read this."


async def history(server: AdministeredServer, query: Mapping[str, str], caller: Caller) -> dict[str, Any]:
    """The changes of a znode, from the transaction log of this server."""
    path = query.get("path", "")
    znode = path.encode("utf-8", "replace")
    if not caller.permits(server, znode, Permission.READ):
        raise commands.CommandError(_CLOSED)
    # Another process reads the logs, because that can take seconds.
    module = "corral.zookeeper.storage.history"
    arguments = python_command("-m", module, str(server.database.log_directory), path)
    if len(_histories) >= _HISTORIES_MAX:
        raise commands.CommandError("others are reading the transaction log: try again")
    token = object()
    _histories.add(token)
    try:
        process = await asyncio.create_subprocess_exec(
            *arguments, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE
        )
        try:
            async with asyncio.timeout(_HISTORY_S):
                output, _ = await process.communicate()
        except BaseException:
            process.kill()
            raise
    finally:
        _histories.discard(token)
    if process.returncode != 0:
        raise commands.CommandError("the transaction log cannot be read; the log of the server says why")
    found: dict[str, Any] = json.loads(output)
    _hide_unreadable(server, znode, found["changes"], caller)
    return found


def _hide_unreadable(server: AdministeredServer, path: bytes, changes: list[dict[str, Any]], caller: Caller) -> None:
    """Remove what the caller could not have read at the time. Raises CommandError if the last ACL denies reading."""
    node = server.tree.nodes.get(path)
    # From the newest change backwards: until the ACL was changed, it was that of now.
    known: Sequence[Acl] | None = None if node is None else server.tree.acls.entries(node.acl)
    last = _acl_before(changes) if known is None else known
    may_read = (
        caller.can_find(server, path)
        if last is None
        else server.access.permits(last, Permission.READ, caller.identities)
    )
    if not may_read:
        raise commands.CommandError(_CLOSED)
    for at, change in enumerate(changes):
        if change["what"] in ("acl", "deleted"):
            known = _acl_before(changes[at + 1 :])
        elif change["what"] == "created":
            known = _acl_of(change)
        if change.get("data") is None:
            continue
        if known is None or not server.access.permits(known, Permission.READ, caller.identities):
            change["data"] = None
            change["hidden"] = _UNKNOWN if known is None else _REFUSED
    for change in changes:
        if "acl" in change and not server.access.permits(_acl_of(change), Permission.ADMIN, caller.identities):
            change["acl"] = [_without_hash(*entry) for entry in change["acl"]]


def _without_hash(permissions: int, scheme: str, name: str) -> tuple[int, str, str]:
    """An ACL entry as getAcl shows it to a client that may not change the ACL."""
    return permissions, scheme, f"{name.partition(':')[0]}:x" if scheme == "digest" else name


def _acl_before(older: Sequence[dict[str, Any]]) -> Sequence[Acl] | None:
    """The ACL that was in force before a change; None if the log does not reach back to it."""
    return next((_acl_of(change) for change in older if "acl" in change), None)


def _acl_of(change: dict[str, Any]) -> Sequence[Acl]:
    return [Acl(perms, Id(scheme, name)) for perms, scheme, name in change["acl"]]


async def disks(server: AdministeredServer, query: Mapping[str, str], caller: Caller) -> dict[str, Any]:
    """How much space the server uses and has."""
    data, logs = server.directory_sizes()
    found = []
    places = {"data": (server.database.snapshot_directory, data), "logs": (server.database.log_directory, logs)}
    for name, (path, used) in places.items():
        space = shutil.disk_usage(path)
        found.append(
            {"name": name, "path": str(path.absolute()), "used": used, "free": space.free, "size": space.total}
        )
    return {"disks": found}


async def certificates(server: AdministeredServer, query: Mapping[str, str], caller: Caller) -> dict[str, Any]:
    """When the certificates of the server end."""
    store = server.config.secure.tls.key_store if server.config.secure.is_enabled else None
    if store is None:
        return {"certificates": []}
    from cryptography import x509

    try:
        pem = await asyncio.to_thread(lambda: read_key(store).pem)
        chain = x509.load_pem_x509_certificates(pem)
    except (ConfigError, ValueError) as error:
        raise commands.CommandError(str(error)) from None
    return {
        "certificates": [
            {
                "port": "clients",
                "subject": each.subject.rfc4514_string(),
                "ends": int(each.not_valid_after_utc.timestamp() * 1000),
            }
            for each in chain
        ]
    }


async def identities_of_sessions(
    server: AdministeredServer, query: Mapping[str, str], caller: Caller
) -> dict[str, Any]:
    """As whom the clients of this server have authenticated, without the hashes of their passwords."""
    found = {
        str(each.session_id): [
            f"{scheme}:{who.partition(':')[0] if scheme == 'digest' else who}" for scheme, who in each.identities
        ]
        for each in server.connections
    }
    return {"session_id_to_identities": found}


async def end_session(server: AdministeredServer, query: Mapping[str, str], caller: Caller) -> dict[str, Any]:
    """End a session, as if its client had been silent for too long."""
    try:
        session_id = int(query.get("id", ""), 16)
    except ValueError:
        raise commands.CommandError("the id of a session is a hexadecimal number") from None
    session_id -= (session_id >> 63) << 64
    parents = {path.rpartition(b"/")[0] or ROOT for path in server.tree.ephemerals.get(session_id, ())}
    if not caller.is_operator and not all(caller.permits(server, path, Permission.DELETE) for path in parents):
        raise commands.CommandError("ACLs protect the ephemeral znodes of this session: ending it needs console.users")
    if server.expire(session_id):
        return {}
    if session_id not in server.tree.sessions or session_id in server.pipeline.closing:
        raise commands.CommandError("there is no such session")
    # Its client is connected to another member.
    server.pipeline.submit(None, session_id, 0, OpCode.CLOSE_SESSION, b"", ())
    return {}


Command = Callable[["AdministeredServer", Mapping[str, str], "Caller"], Awaitable[dict[str, Any]]]

READING: Final[Mapping[str, Command]] = {
    "history": history,
    "disks": disks,
    "certificates": certificates,
    "identities": identities_of_sessions,
}
"""Commands that change nothing."""
CHANGING: Final[Mapping[str, Command]] = {"end_session": end_session}


async def run(
    subject: Subject, name: str, query: Mapping[str, str], caller: Caller, *, may_change: bool = False
) -> dict[str, Any]:
    """The answer to a command, Apache's commands included. It ends as theirs do, with the command and its error."""
    command = READING.get(name) or (CHANGING.get(name) if may_change else None)
    if command is None:
        return commands.run(subject, name, query, caller)
    words = subject.words()
    if not (caller.has_session if command is history else caller.may_run(words.config, None)):
        return {"command": name, "error": commands.NOT_AUTHORIZED}
    if not words.is_serving:
        return {"command": name, "error": commands.NOT_SERVING}
    try:
        return {**await command(words.server, query, caller), "command": name, "error": None}
    except (commands.CommandError, OSError) as error:
        return {"command": name, "error": str(error)}
    except TimeoutError:
        return {"command": name, "error": "this took too long"}
