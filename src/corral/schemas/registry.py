"""Schemas from a schema registry, as Confluent's and Apicurio's serve them."""

from __future__ import annotations

import json
import urllib.parse
import uuid
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from corral.schemas.kinds import (
    RegistryUnreachableError,
    Schema,
    SchemaError,
    SchemaUnavailableError,
    UnknownSchemaError,
    make_avro,
    make_json,
    make_protobuf,
)
from corral.schemas.protobuf_imports import own_imports
from corral.schemas.protobuf_values import View
from corral.system import timeouts
from corral.system.http.client import fetch
from corral.system.net.urls import parse_url
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from corral.schemas.framing import SchemaId

T = TypeVar("T")

_CHANGE_TIMEOUT_S: Final = 60.0
"""A registry compiles a schema that it is sent, and may have to wait for its brokers."""
_RESPONSE_BYTES_MAX: Final = 4 << 20
_REFERENCES_MAX: Final = 500


class Registered(NamedTuple):
    """The names of a schema in a registry. Only newer registries have GUIDs."""

    id: int
    guid: uuid.UUID | None = None


class Draft(NamedTuple):
    """A schema that may not be registered yet. See :func:`register`."""

    kind: str
    text: str
    imports: Mapping[str, str]
    references: Sequence[dict[str, Any]]


def find_latest(registry: str, subject: str) -> Registered:
    """The latest version of a subject. Raises SchemaUnavailableError: UnknownSchemaError if there is none."""
    return _registered(_ask_registry(registry, f"{_subject_path(subject)}/versions/latest", UnknownSchemaError))


def register(
    registry: str,
    subject: str,
    kind: str,
    text: str,
    imports: Mapping[str, str] | None = None,
    references: Sequence[dict[str, Any]] = (),
) -> Registered:
    """Find a schema in a subject, which needs no permission to write, or else add it. Raises SchemaError.

    ``imports`` are as :func:`read_imports` returns them. Each goes to the subject with its name, as in Confluent's
    DefaultReferenceSubjectNameStrategy. ``references`` name versions that exist, and win over imports.
    """
    body = _body(registry, Draft(kind, text, imports or {}, references), _find_or_add)
    return _registered(_find_or_add(registry, subject, body))


def check_compatibility(registry: str, subject: str, draft: Draft) -> list[str]:
    """Why the subject would refuse a schema. It registers nothing, not even imports. Raises SchemaError."""
    path = f"compatibility/{_subject_path(subject)}/versions?verbose=true"
    response = _ask_registry(registry, path, UnknownSchemaError, _body(registry, draft, _find_import))
    if response.get("is_compatible") is True:
        return []
    return [str(message) for message in response.get("messages") or ["the registry gives no reason"]]


def delete(registry: str, subject: str, version: int | None, *, permanent: bool) -> list[Any]:
    """Delete a version, or all, and return their numbers. Raises SchemaError."""
    path, query = _subject_path(subject), "?permanent=true" if permanent else ""
    if version is None:
        return _request(registry, path + query, UnknownSchemaError, None, list, deletes=True)
    return [_request(registry, f"{path}/versions/{version}{query}", UnknownSchemaError, None, int, deletes=True)]


def _body(registry: str, draft: Draft, find: Callable[[str, str, dict[str, Any]], dict[str, Any]]) -> dict[str, Any]:
    references = {reference["name"]: reference for reference in draft.references}
    kind = {} if draft.kind == "Avro" else {"schemaType": draft.kind.upper()}

    def body_of(source: str, *further: str) -> dict[str, Any]:
        used = [references[name] for name in dict.fromkeys([*own_imports(source), *further]) if name in references]
        return {"schema": source, **kind, **({"references": used} if used else {})}

    for name, source in draft.imports.items():
        if name not in references:
            response = find(registry, name, body_of(source))
            if "version" not in response:
                # Older registries respond to a registration with only the id.
                response = _find_import(registry, name, body_of(source))
            references[name] = {"name": name, "subject": name, "version": response.get("version")}
    return body_of(draft.text, *(reference["name"] for reference in draft.references))


def _find_import(registry: str, name: str, body: dict[str, Any]) -> dict[str, Any]:
    try:
        return _ask_registry(registry, _subject_path(name), UnknownSchemaError, body)
    except UnknownSchemaError:
        raise SchemaUnavailableError(f"the import {name} is new or has changed: register it first") from None


def _find_or_add(registry: str, subject: str, body: dict[str, Any]) -> dict[str, Any]:
    try:
        return _ask_registry(registry, _subject_path(subject), UnknownSchemaError, body)
    except UnknownSchemaError:
        return _ask_registry(registry, f"{_subject_path(subject)}/versions", SchemaUnavailableError, body)


def _subject_path(subject: str) -> str:
    return f"subjects/{urllib.parse.quote(subject, safe='')}"


def list_subjects(registry: str) -> list[str]:
    """Raises SchemaUnavailableError."""
    return sorted(map(str, _request(registry, "subjects", SchemaUnavailableError, None, list)))


def list_versions(registry: str, subject: str, *, deleted: bool = False) -> list[Any]:
    """The version numbers of a subject. Raises SchemaUnavailableError."""
    return _request(
        registry, f"{_subject_path(subject)}/versions{'?deleted=true' * deleted}", UnknownSchemaError, None, list
    )


def read_version(registry: str, subject: str, version: int | str) -> dict[str, Any]:
    """A version with its ``id``, ``schema``, ``schemaType`` and ``references``. Raises SchemaUnavailableError."""
    return _ask_registry(registry, f"{_subject_path(subject)}/versions/{version}", UnknownSchemaError)


def read_by_id(registry: str, number: int) -> dict[str, Any]:
    """As :func:`read_version`."""
    return {**_ask_registry(registry, f"schemas/ids/{number}", UnknownSchemaError), "id": number}


def read_schema(registry: str, number: SchemaId) -> dict[str, Any]:
    """The ``schema``, ``schemaType`` and ``references`` of an id or a GUID. Raises SchemaUnavailableError."""
    return _ask_registry(
        registry, f"schemas/{'ids' if isinstance(number, int) else 'guids'}/{number}", UnknownSchemaError
    )


def list_usages(registry: str, number: int) -> list[Any]:
    """Each ``subject`` and ``version`` with an id, if the registry tells them. Raises SchemaUnavailableError."""
    try:
        return _request(registry, f"schemas/ids/{number}/versions?deleted=true", UnknownSchemaError, None, list)
    except UnknownSchemaError:
        return []


def read_referenced(registry: str, subject: str, version: int) -> dict[str, Any]:
    """As :func:`read_version`. A soft-deleted version still belongs to the schemas that refer to it."""
    path = f"{_subject_path(subject)}/versions/{version}"
    try:
        return _ask_registry(registry, path, UnknownSchemaError)
    except UnknownSchemaError:
        return _ask_registry(registry, f"{path}?deleted=true", UnknownSchemaError)


def read_compatibility(registry: str, subject: str) -> str | None:
    """The compatibility level that applies to a subject; None if the registry does not tell it."""
    path = f"config/{urllib.parse.quote(subject, safe='')}?defaultToGlobal=true"
    try:
        return _ask_registry(registry, path, UnknownSchemaError).get("compatibilityLevel")
    except SchemaUnavailableError:
        return None


def find_guid(registry: str, number: int) -> uuid.UUID | None:
    """The GUID of the schema with an id. Raises SchemaUnavailableError."""
    return _registered(read_by_id(registry, number)).guid


def _registered(response: dict[str, Any]) -> Registered:
    try:
        return Registered(int(response["id"]), uuid.UUID(str(response["guid"])) if response.get("guid") else None)
    except (KeyError, TypeError, ValueError):
        raise SchemaUnavailableError("the schema registry has sent no valid schema id") from None


def load_schema(registry: str, number: SchemaId, view: View = View.DISPLAY) -> Schema:
    """The schema with an id or a GUID. Raises SchemaUnavailableError."""
    response = read_schema(registry, number)
    kind = str(response.get("schemaType", "AVRO"))
    text = str(response.get("schema", ""))
    if kind == "JSON":
        return make_json()
    if kind not in ("AVRO", "PROTOBUF"):
        raise SchemaUnavailableError(f"schema {number} of the registry has the type {kind}, which is not supported")
    try:
        references: dict[str, str] = {}
        _load_references(registry, response, references, set())
        if kind == "PROTOBUF":
            return make_protobuf({f"schema-{number}.proto": text, **references}, "", None, view)
        named: dict[str, Any] = {}
        for reference in references.values():
            make_avro(reference, named)
        return make_avro(text, named, view)
    except SchemaUnavailableError:
        raise
    except (SchemaError, KeyError, TypeError, ValueError) as error:
        raise SchemaUnavailableError(f"schema {number} of the registry cannot be used: {error}") from None


def _load_references(registry: str, schema: dict[str, Any], texts: dict[str, str], visited: set[str]) -> None:
    """Add the tree of a schema's references to ``texts``, each after those that it depends on."""
    for reference in schema.get("references") or ():
        name = str(reference["name"])
        if name in visited:
            continue
        visited.add(name)
        if len(visited) > _REFERENCES_MAX:
            raise SchemaError(f"it has more than {_REFERENCES_MAX} references")
        try:
            response = read_referenced(registry, str(reference["subject"]), int(reference["version"]))
        except UnknownSchemaError as error:
            # The record's own id is known.
            raise SchemaUnavailableError(str(error)) from None
        _load_references(registry, response, texts, visited)
        texts[name] = str(response.get("schema", ""))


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


def _ask_registry(
    registry: str, path: str, not_found: type[SchemaError], body: dict[str, Any] | None = None
) -> dict[str, Any]:
    return _request(registry, path, not_found, body, dict)


def _request(
    registry: str,
    path: str,
    not_found: type[SchemaError],
    body: dict[str, Any] | None,
    kind: type[T],
    *,
    deletes: bool = False,
) -> T:
    """Raises ``not_found`` for status 404, SchemaError if it refuses the body, else RegistryUnreachableError."""
    name = f"the schema registry at {redact_url(registry)}"
    content = b"" if deletes else None if body is None else json.dumps(body).encode()
    try:
        response = fetch(
            f"{_escape_user_info(registry).rstrip('/')}/{path}",
            content,
            None if body is None else {"Content-Type": "application/vnd.schemaregistry.v1+json"},
            method="DELETE" if deletes else "POST",
            timeout_s=timeouts.query_s() if content is None else _CHANGE_TIMEOUT_S,
            max_bytes=_RESPONSE_BYTES_MAX,
        )
        found = json.loads(response.body) if response.is_success else None
    except (OSError, ValueError) as error:
        raise RegistryUnreachableError(f"{name} does not answer: {error}") from None
    if deletes and response.status in (HTTPStatus.NOT_FOUND, HTTPStatus.UNPROCESSABLE_ENTITY):
        raise SchemaError(f"{name} refuses the deletion: {_message(response.body)}")
    if response.status == HTTPStatus.NOT_FOUND:
        raise not_found(f"the schema registry does not have {path} ({response.status})")
    if response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        raise RegistryUnreachableError(f"{name} refuses access ({response.status}): check the user and the password")
    if body is not None and response.status in (HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY):
        raise SchemaError(f"{name} refuses the schema: {_message(response.body)}")
    if not response.is_success:
        raise RegistryUnreachableError(
            f"{name} has an error ({response.status})" + (f": {_message(response.body)}" if content is not None else "")
        )
    if not isinstance(found, kind):
        raise RegistryUnreachableError(f"{name} has sent something other than a schema")
    return found


def _message(body: bytes) -> str:
    """The text of an error response, on one line."""
    try:
        text = str(json.loads(body)["message"])
    except (ValueError, KeyError, TypeError):
        text = body.decode(errors="replace")
    return "".join(each if each.isprintable() else " " for each in text[:2000])
