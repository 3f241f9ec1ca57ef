"""Log levels as configs of a running broker (KIP-412). They last until the process ends."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from corral.kafka.log.config import ConfigType
from corral.kafka.metadata.config_changes import Operation
from corral.kafka.protocol.errors import ErrorCode, RequestError
from corral.kafka.protocol.messages.configs import DescribeConfigsResourceResult

if TYPE_CHECKING:
    from collections.abc import Sequence

    from corral.kafka.metadata.config_changes import Change

_ROOT: Final = "root"
_SOURCE: Final = 6
"""DYNAMIC_BROKER_LOGGER_CONFIG."""
_LEVELS: Final = {
    "TRACE": logging.DEBUG - 5,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERROR": logging.ERROR,
    "FATAL": logging.CRITICAL,
}


def _logger_names() -> list[str]:
    """Corral's modules that log, and the packages above them."""
    return [_ROOT, *sorted(name for name in tuple(logging.root.manager.loggerDict) if name.split(".")[0] == "corral")]


def logger_entries() -> list[DescribeConfigsResourceResult]:
    """Each logger with the level that is in force."""
    entries = []
    for name in _logger_names():
        level = logging.getLogger(name).getEffectiveLevel()
        text = next((text for text, number in _LEVELS.items() if level <= number), "FATAL")
        entries.append(
            DescribeConfigsResourceResult(
                name=name, value=text, config_source=_SOURCE, config_type=ConfigType.STRING, documentation=None
            )
        )
    return entries


def change_loggers(changes: Sequence[Change], *, validate_only: bool) -> None:
    """Set levels, or let loggers inherit theirs again. Raises RequestError; then nothing has changed."""
    names, levels = _logger_names(), {}
    for name, operation, value in changes:
        if name not in names:
            raise RequestError(ErrorCode.INVALID_CONFIG, f"Logger {name} does not exist!")
        if operation == Operation.SET and value in _LEVELS:
            levels[name] = _LEVELS[value]
        elif operation == Operation.SET:
            raise RequestError(ErrorCode.INVALID_CONFIG, f"The level of {name} must be one of {', '.join(_LEVELS)}")
        elif operation == Operation.DELETE and name != _ROOT:
            levels[name] = logging.NOTSET
        else:
            raise RequestError(ErrorCode.INVALID_REQUEST, f"This operation is not allowed for the logger {name}")
    if not validate_only:
        for name, level in levels.items():
            logging.getLogger(name).setLevel(level)
