"""Refuse any request of Kafka's protocol with an error code."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.kafka.protocol.schema import Struct

if TYPE_CHECKING:
    from corral.kafka.protocol.apis import Api
    from corral.kafka.protocol.errors import ErrorCode
    from corral.kafka.protocol.schema import Message
    from corral.kafka.protocol.structs import Field

_CODE: Final = "error_code"
_FETCHES: Final = frozenset({1, 78, 79})
"""Fetch, ShareFetch, ShareAcknowledge: their outer error is about the session, not about partitions."""
_OTHER_NAMES: Final = {"partition_index": ("partition", "index"), "topic": ("name",), "name": ("topic",)}
"""Fields that a request names differently than its response."""


def error_response(api: Api, request: Message, version: int, error: ErrorCode) -> Message | None:
    """The response with an error for the whole request, or for each item that it names.

    None if the response of this version has no place for an error.
    """
    response = api.response()
    has_items = _refuse_items(response, request, version, error)
    field = response._fields.get(_CODE)
    if field is not None and version in field.versions and not (has_items and api.request.API_KEY in _FETCHES):
        return api.response(error_code=error)
    return response if has_items else None


def _refuse_items(response: Struct, request: Struct, version: int, error: ErrorCode) -> bool:
    """Fill the lists of a response with an error for each item of the request. False if there are none."""
    target = next(((name, field) for name, field in _lists(response, version) if _has_code(field.element)), None)
    source = next((found for name, _ in _lists(request, version) if (found := getattr(request, name))), None)
    if target is None or source is None:
        return False
    name, field = target
    setattr(response, name, [_refuse_item(field.element, item, version, error) for item in source])
    return True


def _refuse_item(kind: Any, item: object, version: int, error: ErrorCode) -> Struct:
    refused: Struct = kind()
    if isinstance(item, Struct):
        for name, field in refused._fields.items():
            known = next((each for each in (name, *_OTHER_NAMES.get(name, ())) if each in item._fields), None)
            if known is not None and not field.is_array and version in field.versions:
                setattr(refused, name, getattr(item, known))
    else:
        # The request lists only names or numbers, which identify the items of the response.
        name = next(name for name, field in refused._fields.items() if _identifies(name, field, version, item))
        setattr(refused, name, item)
    code = refused._fields.get(_CODE)
    if code is not None and version in code.versions:
        setattr(refused, _CODE, error)
    elif isinstance(item, Struct):
        _refuse_items(refused, item, version, error)
    return refused


def _identifies(name: str, field: Field, version: int, item: object) -> bool:
    return name != _CODE and not field.is_array and version in field.versions and type(field.default) is type(item)


def _lists(struct: Struct, version: int) -> list[tuple[str, Field]]:
    return [(name, field) for name, field in struct._fields.items() if field.is_array and version in field.versions]


def _has_code(kind: object) -> bool:
    """Whether an item, or something in it, can have an error."""
    if not isinstance(kind, type) or not issubclass(kind, Struct):
        return False
    return _CODE in kind._fields or any(_has_code(field.element) for field in kind._fields.values())
