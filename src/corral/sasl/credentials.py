"""With what a program logs in."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from corral.sasl.plain import PlainClient
from corral.sasl.scram import HASHES, ScramClient

if TYPE_CHECKING:
    from corral.sasl.exchange import ClientExchange


@dataclass(frozen=True, slots=True)
class Credentials:
    """A name and a password for PLAIN or SCRAM."""

    mechanism: str
    user: str
    password: str = field(repr=False)
    is_token: bool = False
    """Whether they are those of a delegation token, which only SCRAM takes."""

    def begin(self, nonce: str) -> ClientExchange:
        """Begin a login. ``nonce`` is printable text without commas that nobody can guess."""
        if self.mechanism in HASHES:
            return ScramClient(self.mechanism, self.user, self.password, nonce, is_token=self.is_token)
        return PlainClient(self.user, self.password)
