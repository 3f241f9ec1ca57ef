"""The exceptions with which commands end."""

from __future__ import annotations


class CommandError(Exception):
    """A command failed. The message goes to standard error, and then the hint, which says what to do about it.

    ``status`` is the exit status of a shell that runs only this command.
    """

    def __init__(self, message: str, status: int = 1, hint: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.hint = hint


class UsageError(CommandError):
    """The words do not fit the command. Without a message, the command's usage is printed."""

    def __init__(self, message: str = "") -> None:
        super().__init__(message)
