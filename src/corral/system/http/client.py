"""Outgoing HTTP requests. Every part of Corral sends them through this module.

A request has a deadline and its response has a size limit. With HTTPS the server's certificate authority and host
name are verified. A redirect never carries credentials to another origin, and never leads from HTTPS to HTTP.
"""

from __future__ import annotations

import base64
import socket
import threading
from contextlib import closing, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urljoin

from corral.system.net.urls import Url, is_loopback, parse_url
from corral.system.tls.contexts import client_context

if TYPE_CHECKING:
    import ssl
    from collections.abc import Mapping
    from email.message import Message

_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_REDIRECTS_MAX: Final = 5
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class HttpError(OSError):
    """A request failed. The message never has the URL, which may contain a secret."""


class Response(NamedTuple):
    """A server's response, with any status."""

    status: int
    reason: str
    headers: Message
    body: bytes
    is_truncated: bool
    """The body was longer than the limit."""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def successful_body(self) -> bytes:
        """The body. Raises HttpError unless the status is 2xx."""
        if not self.is_success:
            raise HttpError(f"HTTP Error {self.status}: {self.reason}")
        return self.body


def fetch(
    url: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    timeout_s: float,
    max_bytes: int,
    context: ssl.SSLContext | None = None,
    uses_proxy: bool = True,
    method: str = "POST",
) -> Response:
    """Send a GET, or ``method`` if there is a body. Only a GET follows redirects. Blocks; raises OSError.

    See :class:`HttpClient` for the arguments. A response of more than ``max_bytes`` is an error.
    """
    try:
        location = parse_url(url)
    except ValueError as error:
        raise HttpError(str(error)) from None
    for _ in range(_REDIRECTS_MAX + 1):
        with closing(HttpClient(location, timeout_s=timeout_s, context=context, uses_proxy=uses_proxy)) as client:
            response = client.send(body, headers or {}, max_bytes=max_bytes, method=method)
        if body is not None or response.status not in _REDIRECTS or "location" not in response.headers:
            if response.is_truncated:
                raise HttpError(f"the response is larger than {max_bytes} bytes")
            return response
        previous, location = location, _redirect_target(location, response.headers["location"])
        if _origin(location) == _origin(previous):
            location = replace(location, credentials=previous.credentials)
        else:
            headers = None
    raise HttpError(f"the server redirects more than {_REDIRECTS_MAX} times")


def _redirect_target(source: Url, location: str) -> Url:
    try:
        target = parse_url(urljoin(f"{source.scheme}://{source.authority}{source.target}", location))
    except ValueError:
        raise HttpError("the server redirects to something other than an HTTP URL") from None
    if source.scheme == "https" and target.scheme != "https":
        raise HttpError("the server redirects from HTTPS to HTTP, which is refused")
    return target


def _origin(url: Url) -> tuple[str, str, int]:
    return url.scheme, url.host, url.port or _DEFAULT_PORTS[url.scheme]


def basic_authorization(user: str, password: str) -> str:
    """The value of an Authorization header (RFC 7617)."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


class HttpClient:
    """Sends requests to one URL, one at a time, and keeps the connection open. It does not follow redirects."""

    def __init__(
        self, url: Url, *, timeout_s: float, context: ssl.SSLContext | None = None, uses_proxy: bool = True
    ) -> None:
        """Raises OSError.

        Args:
            url: its credentials are sent as Basic authorization.
            timeout_s: the limit for connecting, and then for the request with its whole response.
            context: for HTTPS. None trusts the certificate authorities of this machine.
            uses_proxy: honour ``http_proxy``, ``https_proxy`` and ``no_proxy``.
        """
        # Imported here because every broker imports this module, and few send a request.
        import http.client

        self._timeout_s = timeout_s
        self._target = url.target
        self._headers = {"User-Agent": "corral"}
        if url.credentials is not None:
            self._headers["Authorization"] = basic_authorization(*url.credentials)
        proxy = _find_proxy(url) if uses_proxy else None
        _, host, port = _origin(proxy or url)
        self._connection: http.client.HTTPConnection
        if url.scheme == "https":
            context = context or client_context()
            self._connection = http.client.HTTPSConnection(host, port, timeout=timeout_s, context=context)
        else:
            self._connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
        if proxy is not None:
            login = {"Proxy-Authorization": basic_authorization(*proxy.credentials)} if proxy.credentials else {}
            if url.scheme == "https":
                self._connection.set_tunnel(*_origin(url)[1:], headers=login)
            else:
                self._target = f"http://{url.authority}{url.target}"
                self._headers |= login
        self._socket: socket.socket | None = None
        """The connection forgets its socket while the last response is still being read."""

    def connect(self) -> None:
        """Connect, unless the connection is open. Raises OSError."""
        import http.client

        if self._connection.sock is None:
            try:
                self._connection.connect()
            except (OSError, http.client.HTTPException, UnicodeError) as error:
                self._connection.close()
                raise HttpError(_explain(error)) from error
        self._socket = self._connection.sock

    def send(self, body: bytes | None, headers: Mapping[str, str], *, max_bytes: int, method: str = "POST") -> Response:
        """Send a GET, or ``method`` if there is a body. The response is truncated to ``max_bytes``. Raises OSError."""
        import http.client

        self.connect()
        expired = threading.Event()

        def expire() -> None:
            expired.set()
            self._interrupt()

        # The socket's timeout is per read, so it does not stop a server that sends one byte at a time.
        deadline = threading.Timer(self._timeout_s, expire)
        deadline.daemon = True
        deadline.start()
        try:
            response = self._exchange("GET" if body is None else method, body, headers, max_bytes)
            if expired.is_set():
                raise TimeoutError
        except (OSError, http.client.HTTPException, ValueError) as error:
            self._connection.close()
            raise HttpError("timed out" if expired.is_set() else _explain(error)) from None
        finally:
            deadline.cancel()
        return response

    def _exchange(self, method: str, body: bytes | None, headers: Mapping[str, str], max_bytes: int) -> Response:
        given = {name.lower() for name in headers}
        defaults = {name: value for name, value in self._headers.items() if name.lower() not in given}
        self._connection.request(method, self._target, body, {**defaults, **headers})
        with self._connection.getresponse() as response:
            content = response.read(max_bytes + 1)
            is_truncated = len(content) > max_bytes
            if is_truncated:
                self._connection.close()
            elif response.length:
                raise HttpError("the connection ended before the end of the response")
            return Response(response.status, response.reason, response.headers, content[:max_bytes], is_truncated)

    def _interrupt(self) -> None:
        if self._socket is not None:
            with suppress(OSError):
                # Not the method of SSLSocket, which drops the TLS state that another thread is reading with.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection. Another thread that waits for a response gets an error."""
        self._interrupt()
        self._connection.close()


def _explain(error: Exception) -> str:
    if isinstance(error, ValueError) and not isinstance(error, OSError):
        # The library's message quotes the header, which may be a token.
        return "the host name or a header has a character that HTTP does not allow"
    return str(error) or type(error).__name__


def _find_proxy(url: Url) -> Url | None:
    from urllib.request import getproxies, proxy_bypass

    proxy = getproxies().get(url.scheme)
    if proxy is None or is_loopback(url.host) or proxy_bypass(url.authority):
        return None
    try:
        return parse_url(proxy if "://" in proxy else f"http://{proxy}")
    except ValueError as error:
        raise HttpError(f"{url.scheme}_proxy: {error}") from None
