"""The types of Kafka Connect that Confluent's converter notes in the Avro schema of a change record."""

from __future__ import annotations

from typing import Any, Final

_TYPES: Final = {"int": "int32", "long": "int64", "record": "struct"}
"""Those for which Connect has another name."""


def describe_rows(envelope: Any) -> dict[str, Any]:
    """The columns of ``before`` and ``after``, as the schema in a JSON record has them.

    ``envelope`` is an Avro schema that defines each named type at its first use, by its full name.
    """
    named: dict[str, Any] = {}

    def describe(avro: Any) -> dict[str, Any]:
        if isinstance(avro, list):
            branches = [describe(branch) for branch in avro if branch != "null"]
            return branches[0] if len(branches) == 1 else {"type": "union"}
        if isinstance(avro, str):
            return named.get(avro) or {"type": _TYPES.get(avro, avro)}
        schema = {"type": _TYPES.get(avro["type"], avro["type"])}
        schema |= {key: avro[f"connect.{key}"] for key in ("type", "name", "parameters") if f"connect.{key}" in avro}
        if "fields" in avro:
            schema["fields"] = [describe(each["type"]) | {"field": each["name"]} for each in avro["fields"]]
        if "name" in avro:
            named[avro["name"]] = schema
        return schema

    return {"fields": [each for each in describe(envelope).get("fields", ()) if each["field"] in ("before", "after")]}
