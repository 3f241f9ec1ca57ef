"""Kafka Connect's schemas as Confluent's converter writes them in Avro, and the way back.

A registry gives two schemas the same id only if their properties have the same order. The id is a part of each key, so
it decides the partition.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

DECIMAL: Final = "org.apache.kafka.connect.data.Decimal"
PRECISION: Final = "connect.decimal.precision"

_AVRO_TYPES: Final = {"int8": "int", "int16": "int", "int32": "int", "int64": "long"}
_CONNECT_TYPES: Final = {"int": "int32", "long": "int64", "record": "struct", "enum": "string", "fixed": "bytes"}
_PROPERTIES: Final = ("doc", "version", "parameters", "default", "name")
"""Those of Connect that Avro has with the prefix ``connect.``."""


def to_avro(schema: Mapping[str, Any]) -> str:
    """The text for a schema in the form of Connect's JsonConverter. Its defaults must have Avro's form."""
    return json.dumps(_convert(schema, "", set()), ensure_ascii=False, separators=(",", ":"))


def _convert(schema: Mapping[str, Any], namespace: str, defined: set[str]) -> Any:
    plain = _convert_required(schema, namespace, defined)
    if not schema.get("optional"):
        return plain
    # The default of a union belongs to its first branch.
    return [plain, "null"] if "default" in schema else ["null", plain]


def _convert_required(schema: Mapping[str, Any], namespace: str, defined: set[str]) -> Any:
    kind = schema["type"]
    avro: dict[str, Any] = {"type": _AVRO_TYPES.get(kind, kind)}
    if kind == "struct":
        own, _, name = schema["name"].rpartition(".")
        if schema["name"] in defined:
            return name if own == namespace else schema["name"]
        defined.add(schema["name"])
        avro = {"type": "record", "name": name} | ({} if own == namespace else {"namespace": own})
        avro["fields"] = [_convert_field(field, own, defined) for field in schema["fields"]]
    elif inner := {"array": "items", "map": "values"}.get(kind):
        avro[inner] = _convert(schema[inner], namespace, defined)
    is_decimal = schema.get("name") == DECIMAL
    if is_decimal:
        avro |= {"scale": int(schema["parameters"]["scale"]), "precision": int(schema["parameters"][PRECISION])}
    avro |= {f"connect.{key}": schema[key] for key in _PROPERTIES if key in schema}
    avro |= {"connect.type": kind} if kind in ("int8", "int16") else {}
    avro |= {"logicalType": "decimal"} if is_decimal else {}
    return avro if len(avro) > 1 else avro["type"]


def _convert_field(field: Mapping[str, Any], namespace: str, defined: set[str]) -> dict[str, Any]:
    default = {"default": field.get("default")} if "default" in field or field["optional"] else {}
    return {"name": field["field"], "type": _convert(field, namespace, defined)} | default


def to_connect(text: str) -> dict[str, Any]:
    """The reverse of :func:`to_avro`. Raises ValueError for a schema that no converter writes."""
    try:
        return _restore(json.loads(text), "", {})
    except (KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"it is not a schema of Kafka Connect: {error!r}") from None


def _restore(avro: Any, namespace: str, named: dict[str, dict[str, Any]]) -> dict[str, Any]:
    if isinstance(avro, list):
        (branch,) = (each for each in avro if each != "null")
        return _restore(branch, namespace, named) | {"optional": "null" in avro}
    if isinstance(avro, str):
        return named.get(avro) or named.get(f"{namespace}.{avro}") or _restore({"type": avro}, namespace, named)
    kind = avro["type"]
    schema = {"type": avro.get("connect.type") or _CONNECT_TYPES.get(kind, kind), "optional": False}
    schema |= {key: avro[f"connect.{key}"] for key in _PROPERTIES if f"connect.{key}" in avro}
    if avro.get("logicalType") == "decimal":
        # A converter with connect.meta.data=false writes only this.
        schema = {"name": DECIMAL, "parameters": {"scale": str(avro.get("scale", 0))}} | schema
    if kind == "record":
        own, _, name = avro["name"].rpartition(".")
        own = own or avro.get("namespace", namespace)
        schema["fields"] = [_restore(each["type"], own, named) | {"field": each["name"]} for each in avro["fields"]]
        named[f"{own}.{name}"] = schema
    elif inner := {"array": "items", "map": "values"}.get(kind):
        schema[inner] = _restore(avro[inner], namespace, named)
    return schema


def row_schema(envelope: Mapping[str, Any]) -> dict[str, Any]:
    """The schema of the rows in the Connect schema of a change record; empty if it has none."""
    return next((field for field in envelope.get("fields", ()) if field["field"] == "after"), {})
