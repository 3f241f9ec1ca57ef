"""Transactions as text in the format of zkTxnLogToolkit, and as JSON objects."""

from __future__ import annotations

import base64
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from corral.jute.ops import OpCode
from corral.jute.primitives import JuteError, decode_text, hex64
from corral.jute.records import (
    Acl,
    CheckVersionTxn,
    CloseSessionTxn,
    CreateContainerTxn,
    CreateSessionTxn,
    CreateTtlTxn,
    CreateTxn,
    CreateTxnV0,
    DeleteTxn,
    ErrorTxn,
    MultiTxn,
    SetAclTxn,
    SetDataTxn,
)
from corral.system.errors import StorageError
from corral.zookeeper.storage.txnlog import Transaction, decode_entry
from corral.zookeeper.storage.txnlog.entry import decode_parts

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from corral.jute.record import Record

OP_NAMES: Final[dict[int, str]] = {
    OpCode.ERROR: "error",
    OpCode.CREATE_SESSION: "createSession",
    OpCode.CLOSE_SESSION: "closeSession",
    OpCode.CREATE: "create",
    OpCode.CREATE2: "create2",
    OpCode.CREATE_TTL: "createTTL",
    OpCode.CREATE_CONTAINER: "createContainer",
    OpCode.DELETE: "delete",
    OpCode.DELETE_CONTAINER: "deleteContainer",
    OpCode.SET_DATA: "setData",
    OpCode.SET_ACL: "setACL",
    OpCode.RECONFIG: "reconfig",
    OpCode.CHECK: "check",
    OpCode.MULTI: "multi",
}
"""The names of transaction types, as in Apache's tools."""

_ESCAPES: Final = str.maketrans({"\0": "%00", "\n": "%0A", "\r": "%0D", ",": "%2C", "}": "%7D", "%": "%25"})
"""Characters with a special meaning in jute's text form, and how they are escaped."""

_PATH_FIELDS: Final = frozenset({"path", "paths_to_delete"})


def transaction_line(transaction: Transaction) -> str:
    """A transaction as zkTxnLogToolkit prints it, in local time, without the line end."""
    header = transaction.header
    words = (
        f"{_java_date(header.time_ms)} session {hex64(header.client_id)} cxid {hex64(header.cxid)}"
        f" zxid {hex64(header.zxid)} {op_name(header.type)} {_record_text(transaction.record)}"
    )
    return words.removesuffix("\n")


def transaction_object(transaction: Transaction) -> dict[str, Any]:
    """A transaction as a JSON object: 64-bit ids in hexadecimal, data in base64, paths as text."""
    header = transaction.header
    found: dict[str, Any] = {
        "zxid": hex64(header.zxid),
        "time": datetime.fromtimestamp(header.time_ms / 1000, UTC).isoformat(timespec="milliseconds"),
        "session": hex64(header.client_id),
        "cxid": header.cxid,
        "op": op_name(header.type),
        **_record_object(transaction.record),
    }
    if transaction.digest is not None:
        found["digest"] = hex64(transaction.digest.tree_digest)
    return found


def op_name(txn_type: int) -> str:
    return OP_NAMES.get(txn_type, f"unknown {txn_type}")


def _java_date(time_ms: int) -> str:
    """Date and time in Java's short format for the US: ``1/31/26, 5:04:03 PM UTC``."""
    try:
        local = time.localtime(time_ms // 1000)
    except (OverflowError, ValueError, OSError):
        return f"{time_ms} ms"
    hour = local.tm_hour % 12 or 12
    half = "AM" if local.tm_hour < 12 else "PM"
    return (
        f"{local.tm_mon}/{local.tm_mday}/{local.tm_year % 100:02},"
        f" {hour}:{local.tm_min:02}:{local.tm_sec:02} {half} {local.tm_zone}"
    )


def _record_text(record: Record | None) -> str:
    match record:
        case None:
            return ""
        case CreateTxn():
            return f"{_create_text(record)},{str(record.ephemeral).lower()},{record.parent_cversion}"
        case CreateTxnV0():
            return f"{_create_text(record)},{str(record.ephemeral).lower()},-1"
        case CreateContainerTxn():
            return f"{_create_text(record)},{record.parent_cversion}"
        case CreateTtlTxn():
            return f"{_create_text(record)},{record.parent_cversion},{record.ttl_ms}"
        case SetDataTxn():
            return f"{_path(record.path)},{_data(record.data)},{record.version}"
        case DeleteTxn():
            return _path(record.path)
        case CheckVersionTxn():
            return f"{_path(record.path)},{record.version}"
        case SetAclTxn():
            acls = ",".join(f"s{{{_acl(entry)}}}" for entry in record.acl or [])
            return f"{_escaped(record.path)},v{{{acls}}},{record.version}\n"
        case CreateSessionTxn():
            return f"{record.timeout_ms}\n"
        case CloseSessionTxn():
            return f"v{{{','.join(_escaped(path) for path in record.paths_to_delete or [])}}}\n"
        case ErrorTxn():
            return f"{record.err}\n"
        case MultiTxn():
            return ";".join(
                f"{op_name(txn_type)}:{part.err if isinstance(part, ErrorTxn) else _record_text(part)}"
                for txn_type, part in decode_parts(record)
            )
        case _:
            raise JuteError(f"{record!r} has no text form")


def _create_text(record: CreateTxn | CreateTxnV0 | CreateContainerTxn | CreateTtlTxn) -> str:
    return f"{_path(record.path)},{_data(record.data)},{_acls(record.acl)}"


def _record_object(record: Record | None) -> dict[str, Any]:
    if record is None:
        return {}
    if isinstance(record, MultiTxn):
        return {"txns": [{"op": op_name(kind), **_record_object(part)} for kind, part in decode_parts(record)]}
    return {name: _json_value(name, getattr(record, name)) for name in record.__slots__}


def _json_value(name: str, value: Any) -> Any:
    if isinstance(value, bytes):
        return decode_text(value) if name in _PATH_FIELDS else base64.b64encode(value).decode("ascii")
    if isinstance(value, list):
        return [acl_object(item) if isinstance(item, Acl) else _json_value(name, item) for item in value]
    return value


def acl_object(acl: Acl) -> dict[str, Any]:
    return {"perms": acl.perms, "scheme": acl.id.scheme, "id": acl.id.id}


def _path(path: bytes | None) -> str:
    return "null" if path is None else decode_text(path)


def _data(data: bytes | None) -> str:
    return "" if data is None else decode_text(data)


def _acls(acls: Sequence[Acl] | None) -> str:
    return "null" if acls is None else f"[{', '.join(_acl(acl) + chr(10) for acl in acls)}]"


def _acl(acl: Acl) -> str:
    return f"{acl.perms},s{{{_escaped(acl.id.scheme)},{_escaped(acl.id.id)}}}"


def _escaped(text: str | bytes | None) -> str:
    """A string in jute's text form, which begins with a quote but does not end with one."""
    if text is None:
        return ""
    if isinstance(text, bytes):
        text = decode_text(text)
    return "'" + text.translate(_ESCAPES)


def decode_at(path: Path, offset: int, entry: bytes) -> Transaction:
    """Decode the entry at an offset of a log. Raises StorageError."""
    try:
        return decode_entry(entry)
    except JuteError as error:
        raise StorageError(f"the transaction cannot be decoded: {error}", path, offset) from error
