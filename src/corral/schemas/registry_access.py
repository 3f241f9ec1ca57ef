"""How a schema registry is reached: its instances, the login, and TLS.

An *address* is one URL, several with commas between them, or the path of a file with the properties of Confluent's
clients. It is a string, so it passes unchanged through options, task files and child processes.
"""

from __future__ import annotations

import functools
import json
import logging
import re
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import quote

from corral.schemas.kinds import RegistryUnreachableError, SchemaError
from corral.system import timeouts
from corral.system.http.client import basic_authorization, fetch
from corral.system.net.urls import parse_url
from corral.system.settings.errors import ConfigError
from corral.system.settings.misspellings import printable_key
from corral.system.settings.providers import read_resolved
from corral.system.settings.redaction import redact_url
from corral.system.settings.text_files import file_state

if TYPE_CHECKING:
    from corral.kafka.client.tls_properties import ClientContexts

log = logging.getLogger(__name__)

_RESPONSE_BYTES_MAX: Final = 4 << 20
_MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
_SEPARATOR: Final = re.compile(r"\s*,\s*(?=https?://)", re.IGNORECASE)
"""A password may contain a comma."""
_PREFIX: Final = "schema.registry."
_GUARDS: Final = re.compile(r"(ssl|basic\.auth|bearer\.auth)\..+|proxy(\..+)?")
"""These decide who the client is and whom it trusts, so they take effect or are refused."""
_JAVA_INTERNALS: Final = re.compile(r"ssl\.((key|trust)manager\.algorithm|provider|secure\.random\.implementation)")
_TRY_ANOTHER: Final = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)


class Reply(NamedTuple):
    """The response of an instance that works."""

    sender: str
    """Names the instance in messages."""
    status: int
    content: Any
    """The parsed JSON of a success, or else the text of the error on one line."""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300


class _Settings(NamedTuple):
    urls: tuple[str, ...]
    login: tuple[str, str] | None = None
    tls: ClientContexts | None = None
    files: tuple[Path, ...] = ()
    """All that were read."""


class _Instances:
    """Sends each request to the instance that responded last, and to the others if that one fails. Thread-safe."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._settings = _read_address(address)
        self._states = [*map(file_state, self._settings.files)]
        self._preferred: str | None = None

    def settings(self) -> _Settings:
        """Read the files again if one has changed, so that a program that runs for long gets a renewed certificate."""
        if (states := [*map(file_state, self._settings.files)]) != self._states:
            self._states = states
            try:
                self._settings = _read_address(self._address)
            except SchemaError as error:
                log.warning("the former settings for the schema registry stay in force: %s", error)
        return self._settings

    def send(self, method: str, path: str, body: dict[str, Any] | None, timeout_s: float | None = None) -> Reply:
        settings, failures = self.settings(), []
        if method != "GET" and self._preferred is None and len(settings.urls) > 1:
            # A read gives up on a silent instance much sooner than a change does.
            with suppress(RegistryUnreachableError):
                self.send("GET", "schemas/types", None)
        for url in sorted(settings.urls, key=lambda url: url != self._preferred):
            try:
                reply = _exchange(settings, url, method, path, body, timeout_s)
            except RegistryUnreachableError as error:
                failures.append(str(error))
            else:
                self._preferred = url
                return reply
        raise RegistryUnreachableError("; ".join(failures))


_instances: Final = functools.lru_cache(64)(_Instances)


def check_registry(address: str, folder: Path | None = None) -> str:
    """Verify the address of a registry, and return it as it is used. A path is relative to ``folder``.

    Raises SchemaError.
    """
    if "://" not in address:
        path = (folder or Path()) / address
        address = str(path.absolute()) if _is_file(path) else address
    _instances(address)
    return address.rstrip("/")


def has_credentials(address: str) -> bool:
    """Whether requests to a registry carry a password or a client certificate. True if the address cannot be used."""
    try:
        urls, login, tls, _ = _instances(address).settings()
    except SchemaError:
        return True
    return login is not None or (tls is not None and tls.has_key) or any(redact_url(url) != url for url in urls)


def send(
    address: str, method: str, path: str, body: dict[str, Any] | None = None, timeout_s: float | None = None
) -> Reply:
    """Send a request to a registry. Blocks. Raises RegistryUnreachableError if no instance serves it.

    ``timeout_s`` is for each instance. By default it depends on the method.
    """
    try:
        instances = _instances(address)
    except SchemaError as error:
        raise RegistryUnreachableError(str(error)) from None
    return instances.send(method, path, body, timeout_s)


def _exchange(
    settings: _Settings, url: str, method: str, path: str, body: dict[str, Any] | None, timeout_s: float | None
) -> Reply:
    sender = f"the schema registry at {redact_url(url)}"
    headers = {} if body is None else {"Content-Type": _MEDIA_TYPE}
    if login := _login_for(settings, url):
        headers["Authorization"] = basic_authorization(*login)
    try:
        response = fetch(
            f"{url}/{path}",
            None if method == "GET" else b"" if body is None else json.dumps(body).encode(),
            headers,
            method=method,
            timeout_s=timeout_s or (timeouts.query_s() if method == "GET" else timeouts.job_s()),
            max_bytes=_RESPONSE_BYTES_MAX,
            context=None if settings.tls is None else settings.tls.current(),
        )
        content = json.loads(response.body) if response.is_success else _message(response.body)
    except (OSError, ValueError) as error:
        raise RegistryUnreachableError(f"{sender} does not answer: {error}{_tls_hint(settings, error)}") from None
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR or response.status in _TRY_ANOTHER:
        reason = "" if method == "GET" else f": {content}"
        raise RegistryUnreachableError(f"{sender} has an error ({response.status}){reason}")
    return Reply(sender, response.status, content)


def _login_for(settings: _Settings, url: str) -> tuple[str, str] | None:
    """A URL without a login has that of the file, or that of the first URL unless this would lose the encryption."""
    own, first = parse_url(url), parse_url(settings.urls[0])
    return own.credentials or settings.login or (first.credentials if first.scheme == own.scheme else None)


def _tls_hint(settings: _Settings, error: Exception) -> str:
    if settings.tls is None and re.search("CERTIFICATE_(VERIFY_FAILED|REQUIRED)", str(error)):
        return f"; in place of the URL, name a file with {_PREFIX}url and {_PREFIX}ssl.* settings"
    return ""


def _message(body: bytes) -> str:
    """The text of an error response, on one line."""
    try:
        text = str(json.loads(body)["message"])
    except (ValueError, KeyError, TypeError):
        text = body.decode(errors="replace")
    return "".join(each if each.isprintable() else " " for each in text[:2000])


def _is_file(path: Path) -> bool:
    try:
        return path.is_file()
    except OSError:
        return False


def _read_address(address: str) -> _Settings:
    if "://" in address or not _is_file(Path(address)):
        return _Settings(_split_urls(address, ", or a file of client properties" * ("://" not in address)))
    try:
        return _read_file(Path(address))
    except (ConfigError, SchemaError) as error:
        raise SchemaError(str(error) if address in str(error) else f"{address}: {error}") from None


def _split_urls(text: str, alternative: str = "") -> tuple[str, ...]:
    urls = []
    for url in _SEPARATOR.split(text.strip().rstrip(",")):
        urls.append(_escape_user_info(url).rstrip("/"))
        try:
            parse_url(urls[-1])
        except ValueError:
            raise SchemaError(
                f"{redact_url(url)!r} is not the address of a schema registry, such as http://registry:8081"
                + alternative
            ) from None
    return tuple(urls)


def _escape_user_info(url: str) -> str:
    """The last "@" ends the password, even one that resembles a port (``123/x``): a registry's path has none."""
    scheme, separator, rest = url.partition("://")
    user_info, at, location = rest.rpartition("@")
    return f"{scheme}{separator}{quote(user_info, safe='%:')}{at}{location}"


def _read_file(path: Path) -> _Settings:
    # Imported here because most addresses are URLs.
    from corral.kafka.client.tls_properties import ClientContexts, read_tls

    unread = read_resolved(path)
    prefix = _PREFIX if f"{_PREFIX}url" in unread else ""
    if prefix:
        # Java's clients have one file for both, in which ssl.* without the prefix is for the brokers.
        shared = {key: text for key, text in unread.items() if key.startswith(("basic.auth.", "bearer.auth."))}
        unread = shared | {key.removeprefix(prefix): text for key, text in unread.items() if key.startswith(prefix)}
    if not unread.get("url"):
        raise SchemaError(f"{_PREFIX}url is missing")
    urls = _split_urls(unread.pop("url"))
    files = (path, *(Path(text) for key, text in unread.items() if key.endswith(".location") and text))
    has_tls = any(key.startswith("ssl.") and text for key, text in unread.items())
    if has_tls and any(parse_url(url).scheme != "https" for url in urls):
        raise SchemaError(f"{prefix}ssl.* would have no effect for a URL that does not begin with https://")
    settings = _Settings(urls, _take_login(unread), ClientContexts(read_tls(unread)) if has_tls else None, files)
    for key, text in unread.items():
        if text and _GUARDS.fullmatch(key) and not _JAVA_INTERNALS.fullmatch(key):
            raise SchemaError(f"{printable_key(key)} is not supported for a schema registry; check its spelling")
    return settings


def _take_login(unread: dict[str, str]) -> tuple[str, str] | None:
    if unread.pop("basic.auth.credentials.source", "").upper() not in ("", "URL", "USER_INFO"):
        raise SchemaError("basic.auth.credentials.source has to be USER_INFO or URL")
    user, colon, password = unread.pop("basic.auth.user.info", "").partition(":")
    if user and not colon:
        raise SchemaError("basic.auth.user.info has to be USER:PASSWORD")
    return (user, password) if colon else None
