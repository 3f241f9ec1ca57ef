"""The errors of the client, and the one rule for which of them are retried."""

from __future__ import annotations

from typing import Final, Self

from corral.kafka.protocol.errors import ErrorCode

_FINAL: Final = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.ELECTION_NOT_NEEDED,
        ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
    }
)
"""Kafka lists these as retriable, but they are the result of a request, and waiting rarely changes it."""


class ClientError(Exception):
    """A request has failed. The text is for the user."""

    code: int = ErrorCode.NONE
    """The error code, if a broker has sent one."""

    def __init__(self, message: str, *, is_retriable: bool = False) -> None:
        super().__init__(message)
        self.is_retriable = is_retriable

    def about(self, subject: str, suffix: str = "") -> Self:
        """The same error with a longer text. Several keys of a request may share an error, so this is a copy."""
        error = type(self).__new__(type(self), f"{subject}: {self}{suffix}" if subject else f"{self}{suffix}")
        vars(error).update(vars(self))
        return error


class UnavailableError(ClientError):
    """A broker cannot be reached, or no broker is the leader or controller now."""

    def __init__(self, message: str, *, is_retriable: bool = True) -> None:
        super().__init__(message, is_retriable=is_retriable)


class RefusedError(UnavailableError):
    """TLS or SASL has failed, which retries do not change."""

    def __init__(self, message: str) -> None:
        super().__init__(message, is_retriable=False)


class NoBrokerError(UnavailableError):
    """No bootstrap server and no known broker can be reached."""

    def __init__(self, reasons: str, *, is_retriable: bool) -> None:
        super().__init__(f"no broker answers ({reasons})", is_retriable=is_retriable)
        self.reasons = reasons


class DisconnectedError(UnavailableError):
    """The connection was lost before the response. The broker may have handled the request."""


class UnsupportedError(ClientError):
    """The broker is too old for a request."""


class BrokerError(ClientError):
    """A response has an error code."""

    def __init__(self, code: int, message: str | None = None, *, is_retriable: bool | None = None) -> None:
        """``is_retriable`` replaces the general rule, for a request in which the code has another meaning."""
        try:
            code = ErrorCode(code)
        except ValueError:
            name, by_rule = f"error {code}", False
        else:
            name, by_rule = code.name, code.is_retriable and code not in _FINAL
        reason = (message or "").strip().rstrip(".") or name.lower().replace("_", " ")
        super().__init__(f"{reason} ({name})", is_retriable=by_rule if is_retriable is None else is_retriable)
        self.code = code


def check(code: int, message: str | None = None) -> None:
    """Raise BrokerError if ``code`` is an error."""
    if code:
        raise BrokerError(code, message)
