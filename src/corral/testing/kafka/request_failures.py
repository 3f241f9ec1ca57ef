"""Requests that a test lets fail: what it asks for, and the error response to any request of Kafka's protocol."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from corral.kafka.protocol.apis import APIS, Api
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.primitives import Reader, skip_tags
from corral.kafka.protocol.schema import Message, Struct
from corral.system.settings.misspellings import suggestion

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.protocol.structs import Field

_API_KEYS: Final = {api.name: key for key, api in APIS.items()}


_API_VERSIONS: Final = 18
HEADER_BYTES: Final = 10
"""API key, version, correlation id, and the length of the client id."""
_CODE: Final = "error_code"
_FETCHES: Final = frozenset({1, 78, 79})
"""Fetch, ShareFetch, ShareAcknowledge: their outer error is about the session, not about partitions."""
_OTHER_NAMES: Final = {"partition_index": ("partition", "index"), "topic": ("name",), "name": ("topic",)}
"""Fields that a request names differently than its response."""


class Failure(NamedTuple):
    """What happens to a request instead of what it asks for."""

    error: ErrorCode | None = None
    """The response; None: there is no response."""
    is_ignored: bool = False
    """Without a response: whether the connection stays open."""


def planned_failure(
    request: str, times: int, error: str | ErrorCode | None, *, ignore: bool
) -> tuple[int, int, Failure]:
    """The API key of a request, how often it fails, and how. Raises ValueError."""
    if request not in _API_KEYS:
        raise ValueError(f"there is no request {request!r}{suggestion(request, _API_KEYS)}")
    if isinstance(error, str):
        if error not in ErrorCode.__members__:
            raise ValueError(f"there is no error {error!r}{suggestion(error, ErrorCode.__members__)}")
        error = ErrorCode[error]
    if times < 1:
        raise ValueError(f"times must be at least 1, not {times}")
    if error is not None and ignore:
        raise ValueError("a request is either answered with an error or ignored")
    return _API_KEYS[request], times, Failure(error, ignore)


def by_name(failures: Mapping[int, int]) -> dict[str, int]:
    """The number of requests that will still fail, by name instead of API key."""
    return {APIS[key].name: count for key, count in failures.items()}


def refusal(data: memoryview, error: ErrorCode) -> bytearray | None:
    """The response that refuses a request; None if the client expects no response, or it has no place for an error."""
    key, version = int.from_bytes(data[:2]), int.from_bytes(data[2:4])
    api = APIS[key]
    position = HEADER_BYTES + max(int.from_bytes(data[8:10], signed=True), 0)
    is_flexible = version in api.request.FLEXIBLE
    if is_flexible:
        reader = Reader(data, position)
        skip_tags(reader)
        position = reader.position
    request = api.request.decode(data, version, position)
    response = error_response(api, request, version, error)
    if response is None or getattr(request, "acks", None) == 0:
        return None
    out = bytearray(4) + data[4:8]
    if is_flexible and key != _API_VERSIONS:
        out += b"\0"
    response.write(out, version)
    out[:4] = (len(out) - 4).to_bytes(4)
    return out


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
