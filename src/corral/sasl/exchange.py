"""What all mechanisms have in common: tokens go back and forth until a side is convinced or gives up."""

from __future__ import annotations

from typing import Protocol


class AuthenticationError(Exception):
    """The other side has not proved who it is, or has sent nonsense. The text never contains a secret.

    ``told`` is for the other side, if the mechanism has a message for it.
    """

    def __init__(self, reason: str, told: str = "") -> None:
        super().__init__(reason)
        self.told = told


class ServerExchange(Protocol):
    """The server's side of one login."""

    user: str
    """The authenticated user; empty before authentication."""
    expires_ms: int
    """When that ends to count, in milliseconds since the epoch; 0: never."""

    def answer(self, token: bytes) -> bytes:
        """The answer to what the client has sent. Raises AuthenticationError."""


class ClientExchange(Protocol):
    """The client's side of one login."""

    is_done: bool
    """Whether the server has let the client in, and proved itself where the mechanism has it do so."""

    def answer(self, token: bytes) -> bytes:
        """What to send after a token of the server, which is empty at first. Raises AuthenticationError."""
