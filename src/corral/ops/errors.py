"""The errors of operations. The ``corral`` command prints their messages without a traceback."""


class OpsError(Exception):
    """An operation failed. The message says why, and what to do."""


class UsageError(OpsError):
    """The arguments of an operation are invalid."""
