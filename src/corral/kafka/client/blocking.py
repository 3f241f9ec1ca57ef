"""Runs work with a client from code that has no event loop."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from corral.kafka.client.client import KafkaClient

T = TypeVar("T")


def run_blocking(client: KafkaClient, work: Callable[[KafkaClient], Awaitable[T]]) -> T:
    """Run idempotent work with retries, and close the client. Raises ClientError."""

    async def run() -> T:
        async with client:
            return await client.retry(lambda: work(client))

    return asyncio.run(run())
