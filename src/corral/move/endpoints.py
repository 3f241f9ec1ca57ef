"""The two clusters of a move, and their clients."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from confluent_kafka.admin import AdminClient

    from corral.kafka.client.connection import Authenticator
    from corral.system.tls.contexts import Contexts

__all__ = ["TIMEOUT_S", "Endpoint", "MoveError", "PartitionError", "silent_logger"]

TIMEOUT_S: Final = 30.0


class MoveError(Exception):
    """The move cannot go on until a person changes something."""


class PartitionError(MoveError):
    """As MoveError, but only for one partition."""

    def __init__(self, place: tuple[str, int], reason: str) -> None:
        super().__init__(f"{place[0]}-{place[1]}: {reason}")
        self.place = place
        self.reason = reason


def silent_logger() -> logging.Logger:
    """The library logs what also comes as an error."""
    logger = logging.getLogger("corral.move.library")
    logger.addHandler(logging.NullHandler())
    logger.propagate = False
    return logger


@dataclass(frozen=True)
class Endpoint:
    """One cluster, with the settings of librdkafka that reach it."""

    settings: dict[str, Any]
    login: Authenticator | None = None
    """For connections without librdkafka, as ``tls``."""
    tls: Contexts | None = None

    @property
    def address(self) -> str:
        return str(self.settings["bootstrap.servers"])

    @cached_property
    def admin(self) -> AdminClient:
        """The client for everything but records."""
        from confluent_kafka.admin import AdminClient

        return AdminClient(self.settings, logger=silent_logger())
