"""Changes of settings that a client asks for, applied to the settings that a topic or broker has."""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from corral.kafka.protocol.errors import ErrorCode, RequestError


class Operation(enum.IntEnum):
    """What happens to one setting, numbered as in IncrementalAlterConfigs requests."""

    SET = 0
    DELETE = 1
    APPEND = 2
    """Add items to a list."""
    SUBTRACT = 3
    """Remove items from a list."""


class Change(NamedTuple):
    """A change of one setting."""

    name: str
    operation: int
    value: str | None


def apply_changes(
    config: Mapping[str, str],
    changes: Sequence[Change],
    is_list: Callable[[str], bool],
    inherited: Callable[[str], str],
) -> dict[str, str]:
    """The settings after the changes. Raises RequestError.

    ``is_list`` tells whether a setting is a list, and ``inherited`` the value that it has if it is not set.
    """
    if any(count > 1 for count in Counter(change.name for change in changes).values()):
        raise RequestError(ErrorCode.INVALID_REQUEST, "Error due to duplicate config keys")
    missing = [each.name for each in changes if each.value is None and each.operation != Operation.DELETE]
    if missing:
        raise RequestError(ErrorCode.INVALID_REQUEST, f"Null value not supported for : {','.join(missing)}")
    changed = dict(config)
    for name, operation, value in changes:
        if operation not in tuple(Operation):
            raise RequestError(ErrorCode.INVALID_REQUEST, f"Unknown operation type {operation}")
        if operation == Operation.DELETE:
            changed.pop(name, None)
        elif operation == Operation.SET:
            changed[name] = value or ""
        elif not is_list(name):
            raise RequestError(
                ErrorCode.INVALID_CONFIG,
                f"Config value {Operation(operation).name.lower()} is not allowed for config key: {name}",
            )
        else:
            items = [each for each in changed.get(name, inherited(name)).split(",") if each]
            given = (value or "").split(",")
            if operation == Operation.APPEND:
                items += [each for each in given if each not in items]
            else:
                items = [each for each in items if each not in given]
            changed[name] = ",".join(items)
    return changed
