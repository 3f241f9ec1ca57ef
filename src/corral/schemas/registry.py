"""Schemas from a schema registry, as Confluent's and Apicurio's serve them."""

from __future__ import annotations

import json
import urllib.parse
from http import HTTPStatus
from typing import Any, Final

from corral.schemas.kinds import RegistryUnreachableError, Schema, SchemaError, make_avro, make_protobuf
from corral.system.http.client import fetch
from corral.system.net.urls import parse_url
from corral.system.settings.redaction import redact_url

_ANSWER_S: Final = 5.0
_ANSWER_BYTES_MAX: Final = 4 << 20


def load_schema(registry: str, number: int) -> Schema:
    """The schema with a number. Raises SchemaError."""
    found = _ask_registry(registry, f"schemas/ids/{number}")
    kind = str(found.get("schemaType", "AVRO"))
    references = {each["name"]: _load_reference(registry, each) for each in found.get("references") or ()}
    text = str(found.get("schema", ""))
    if kind == "PROTOBUF":
        return make_protobuf({f"schema-{number}.proto": text, **references}, "", None)
    if kind == "AVRO":
        named: dict[str, Any] = {}
        if references:
            import fastavro

            for each in references.values():
                fastavro.parse_schema(json.loads(each), named_schemas=named)
        return make_avro(text, named)
    return Schema("JSON", lambda data, _: _load_json(data))


def _load_reference(registry: str, reference: dict[str, Any]) -> str:
    subject = urllib.parse.quote(str(reference["subject"]), safe="")
    return str(_ask_registry(registry, f"subjects/{subject}/versions/{int(reference['version'])}").get("schema", ""))


def _load_json(data: bytes) -> Any:
    try:
        return json.loads(data)
    except ValueError as error:
        raise SchemaError(f"the data is not JSON: {error}") from None


def check_registry(address: str) -> str:
    """The address of a registry as it is used. Raises SchemaError."""
    try:
        parse_url(_escape_user_info(address))
    except ValueError:
        shown = redact_url(address)
        raise SchemaError(f"{shown!r} is not the address of a schema registry, such as http://registry:8081") from None
    return address.rstrip("/")


def _escape_user_info(address: str) -> str:
    """The last "@" ends the password, even one that resembles a port (``123/x``): a registry's path has none."""
    scheme, separator, rest = address.partition("://")
    user_info, at, location = rest.rpartition("@")
    return f"{scheme}{separator}{urllib.parse.quote(user_info, safe='%:')}{at}{location}"


def _ask_registry(registry: str, path: str) -> dict[str, Any]:
    """Only status 404 says that a schema does not exist. After any other failure, the records may still be valid."""
    name = f"the schema registry at {redact_url(registry)}"
    try:
        response = fetch(
            f"{_escape_user_info(registry).rstrip('/')}/{path}", timeout_s=_ANSWER_S, max_bytes=_ANSWER_BYTES_MAX
        )
        found = json.loads(response.body) if response.is_success else None
    except (OSError, ValueError) as error:
        raise RegistryUnreachableError(f"{name} does not answer: {error}") from None
    if response.status == HTTPStatus.NOT_FOUND:
        raise SchemaError(f"the schema registry does not have {path} ({response.status})")
    if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        raise RegistryUnreachableError(f"{name} refuses access ({response.status}): check the user and the password")
    if not response.is_success:
        raise RegistryUnreachableError(f"{name} has an error ({response.status})")
    if not isinstance(found, dict):
        raise RegistryUnreachableError(f"{name} has sent something other than a schema")
    return found
