"""Why a task stops."""

from corral.mysql.errors import HopelessError

__all__ = ["ConflictError", "PurgedError", "ReplacedError", "ReplicationError"]


class ReplicationError(HopelessError):
    """The task cannot continue until somebody changes something. The message says what."""


class ConflictError(ReplicationError):
    """The rows of the target are not those that the source had."""


class PurgedError(ReplicationError):
    """The source has deleted a part of its log that was not copied yet."""


class ReplacedError(Exception):
    """Another runner has taken over the task."""
