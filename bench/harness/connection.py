"""A blocking connection to a broker, for requests that are encoded before they are timed."""

import socket
from functools import cached_property
from typing import Any, Self

from bench.harness.errors import BenchError
from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest
from corral.kafka.protocol.schema import Message

_LIMIT_S = 300.0


def frame(request: Message, version: int) -> bytes:
    """A request with its size and its header."""
    head = request.API_KEY.to_bytes(2) + version.to_bytes(2) + bytes(4) + b"\0\5bench"
    body = head + (b"\0" if version in request.FLEXIBLE else b"") + bytes(request.encode(version))
    return len(body).to_bytes(4) + body


def first_error(value: Any) -> int:
    """The first error code anywhere in a response; 0 if there is none."""
    if isinstance(value, list):
        return next(filter(None, map(first_error, value)), 0)
    inner = [getattr(value, name) for name, field in getattr(value, "_fields", {}).items() if field.is_array]
    return getattr(value, "error_code", 0) or (first_error(inner) if inner else 0)


class Connection:
    """A connection to the broker on a port of this machine."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), _LIMIT_S)
        self._stream = self._socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stream.close()
        self._socket.close()

    @cached_property
    def versions(self) -> dict[int, int]:
        """The broker's newest version of each request, by API key."""
        return {api.api_key: api.max_version for api in self.ask(ApiVersionsRequest(), 0).api_keys}

    def send(self, frames: bytes) -> None:
        """Send requests without waiting for their responses."""
        self._socket.sendall(frames)

    def receive(self) -> bytes:
        """The next response with its header."""
        size = int.from_bytes(self._stream.read(4))
        response = self._stream.read(size)
        if not size or len(response) < size:
            raise BenchError("the broker has closed the connection")
        return response

    def exchange(self, request: bytes) -> bytes:
        """Send the frame of a request, and return the response with its header."""
        self.send(request)
        return self.receive()

    def ask(self, request: Message, version: int) -> Any:
        """Send a request, and return the decoded response."""
        has_tags = version in request.FLEXIBLE and not isinstance(request, ApiVersionsRequest)
        return APIS[request.API_KEY].response.decode(self.exchange(frame(request, version)), version, 4 + has_tags)
