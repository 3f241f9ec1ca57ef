"""The screen of the schema registry. It only reads."""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from corral.console.api import api
from corral.console.errors import ConsoleError, UnavailableError
from corral.schemas.kinds import SchemaError, UnknownSchemaError
from corral.schemas.registry import list_subjects, list_versions, read_compatibility, read_version
from corral.schemas.registry_access import has_credentials

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.console.api import Call


async def _ask(call: Call, request: Callable[..., object], *arguments: Any) -> object:
    registry = call.cluster.place.registry
    if registry is None:
        raise ConsoleError("no schema registry is known: start the console with --schema-registry")
    if has_credentials(registry) and not call.session.name:
        message = (
            "the console has credentials for the registry, so its schemas need a login: start the console with --users"
        )
        raise ConsoleError(message, HTTPStatus.FORBIDDEN)
    try:
        return await asyncio.to_thread(request, registry, *arguments)
    except UnknownSchemaError as error:
        raise ConsoleError(str(error), HTTPStatus.NOT_FOUND) from None
    except SchemaError as error:
        raise UnavailableError(str(error)) from None


def _read_subject(registry: str, subject: str, version: int) -> object:
    """A version, or with 0 the latest, and the text of the one before it."""
    versions = sorted(number for number in list_versions(registry, subject) if isinstance(number, int))
    version = version or max(versions, default=1)
    schema = read_version(registry, subject, version)
    previous = max((number for number in versions if number < version), default=None)
    return {
        "versions": versions,
        "version": version,
        "id": schema.get("id"),
        "type": schema.get("schemaType", "AVRO"),
        "text": str(schema.get("schema", "")),
        "references": schema.get("references") or [],
        "compatibility": read_compatibility(registry, subject),
        "previous": previous,
        "previous_text": previous and str(read_version(registry, subject, previous).get("schema", "")),
    }


def _summarize(registry: str, subject: str) -> object:
    latest = read_version(registry, subject, "latest")
    return {
        "version": latest.get("version"),
        "type": latest.get("schemaType", "AVRO"),
        "compatibility": read_compatibility(registry, subject),
    }


async def _list(call: Call) -> object:
    return {"subjects": await _ask(call, list_subjects)}


async def _show(call: Call) -> object:
    return await _ask(call, _read_subject, call.parameter("name"), call.number("version", 0))


async def _show_summary(call: Call) -> object:
    """One row of the list. A registry has no request for all of them, so the page asks for those in sight."""
    return await _ask(call, _summarize, call.parameter("name"))


ROUTES: Final = [
    api("{cluster}/subjects", _list),
    api("{cluster}/subject/summary", _show_summary),
    api("{cluster}/subject", _show),
]
