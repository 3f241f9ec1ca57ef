"""What the consumer and the producer need of the command that runs them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from corral.kafka.client.client import KafkaClient
    from corral.kafka.client.properties import ClientProperties

T = TypeVar("T")
P = ParamSpec("P")


class Session(Protocol):
    """A blocking connection to a cluster, and the user who waits for it."""

    properties: ClientProperties

    def call(
        self,
        operation: Callable[Concatenate[KafkaClient, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """The result of an operation of :mod:`corral.kafka.admin`. Raises ClientError."""

    def notify(self, text: str) -> None:
        """Show a line that is not part of the output."""
