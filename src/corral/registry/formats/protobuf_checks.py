"""Why clients could not use a Protobuf file that links."""

from __future__ import annotations

import bisect
from typing import TYPE_CHECKING, Any

from corral.registry.formats.protobuf_tree import scalar_name

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.schemas.protobuf_linking import LinkedFile


def find_objection(file: LinkedFile) -> str | None:
    """The first reason, if there is one."""
    if file.missing_import:
        return f"it uses a type of {file.missing_import}, but does not import that file"
    try:
        file.make_pool()
    except ValueError as error:
        return f"Protobuf's library cannot load it: {str(error)[:500]}"
    return next((fault for name, message in file.messages.items() for fault in _faults(name[1:], message)), None)


def _faults(name: str, message: Any) -> Iterator[str]:
    names, ranges = set(message.reserved_name), sorted((each.start, each.end) for each in message.reserved_range)
    for field in message.field:
        place = bisect.bisect(ranges, (field.number + 1, 0))
        if field.name in names or (place and field.number < ranges[place - 1][1]):
            yield f"{name}.{field.name} has a reserved name or number"
        if field.options.packed and (
            field.label != field.LABEL_REPEATED or scalar_name(field) in ("string", "bytes", "message", "group")
        ):
            yield f"{name}.{field.name} is packed, but is not a repeated number"
