"""Requests that librdkafka does not have, over connections of our own to the same cluster."""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

import click

from corral.cli.messaging.cluster import CONNECT_LIMIT_S, TIMEOUT_S, check_reachable
from corral.kafka.client.connection import Authenticator, BrokerConnection, PasswordAuthenticator, response_of
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import MetadataRequest, MetadataResponse
from corral.kafka.protocol.messages.groups import FindCoordinatorRequest, FindCoordinatorResponse
from corral.sasl.credentials import Credentials
from corral.sasl.scram import HASHES
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import Contexts, TlsSettings
from corral.system.tls.key_stores import StoreFile

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from corral.cli.messaging.cluster import Cluster
    from corral.kafka.protocol.schema import Message

Place = tuple[str, int]
"""Host and port of a broker."""
A = TypeVar("A", bound="Message")

_CLIENT_ID: Final = "corral"
_DEFAULT_PORT: Final = 9092
_RETRY_S: Final = 0.1
_KNOWS_SEVERAL_KEYS: Final = 4
_TOKEN_URL: Final = "sasl.oauthbearer.token.endpoint.url"
_OF_TOKENS: Final = {
    "clientId": "sasl.oauthbearer.client.id",
    "clientSecret": "sasl.oauthbearer.client.secret",
    "scope": "sasl.oauthbearer.scope",
}
"""Options of Kafka's login module, and their names in librdkafka."""
_USABLE: Final = {
    _TOKEN_URL,
    *_OF_TOKENS.values(),
    "sasl.oauthbearer.method",
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.endpoint.identification.algorithm",
}
_SECURITY: Final = re.compile(r"(.+\.)?(ssl|sasl|security)\..+")
"""Settings without which the client may not get in. Others only tune librdkafka, and are left out."""
_PASSING: Final = {
    ErrorCode.NOT_CONTROLLER,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
}
"""Errors after which the request is sent again, to the broker that is responsible then."""


class DirectClient:
    """Made by :func:`direct_client`. Every failure is a click.ClickException."""

    def __init__(self, cluster: Cluster, runner: asyncio.Runner) -> None:
        self._cluster = cluster
        self._runner = runner
        self._login, self._tls = security(cluster.settings)
        self._connections: dict[Place, BrokerConnection] = {}

    def close(self) -> None:
        """End all connections."""
        for connection in self._connections.values():
            connection.close()

    def knows(self, request: type[Message], place: Place) -> int:
        """The version in which a broker gets requests of a type; -1 if it does not know them."""
        return self._runner.run(self._connect(place)).version(request)

    def ask(self, place: Place, request: Message, answer: type[A]) -> A:
        """The answer of one broker."""
        found = self._runner.run(self._ask(place, request))
        if not isinstance(found, answer):
            raise click.ClickException(f"the broker {place[0]}:{place[1]} does not answer {type(request).__name__}")
        return found

    def ask_controller(self, request: Message, answer: type[A]) -> A:
        """The answer of the controller. ``answer`` has an ``error_code``."""
        return self._ask_responsible(self._controller, request, answer, lambda found: getattr(found, "error_code", 0))

    def ask_coordinator(self, group: str, request: Message, answer: type[A], error_of: Callable[[A], int]) -> A:
        """The answer of the broker that coordinates a group. ``error_of`` finds the error of the whole request."""
        return self._ask_responsible(lambda: self.coordinator(group), request, answer, error_of)

    def _ask_responsible(
        self, find: Callable[[], Place | None], request: Message, answer: type[A], error_of: Callable[[A], int]
    ) -> A:
        deadline_s = time.monotonic() + TIMEOUT_S
        while True:
            place = find()
            if place is not None:
                found = self.ask(place, request, answer)
                if error_of(found) not in _PASSING:
                    return found
            if time.monotonic() > deadline_s:
                raise click.ClickException(f"no broker at {self._cluster.address} is responsible at the moment")
            time.sleep(_RETRY_S)

    def brokers(self) -> list[Place]:
        """All brokers that run."""
        return [(each.host, each.port) for each in self._metadata().brokers]

    def _metadata(self) -> MetadataResponse:
        return self.ask(self._first(), MetadataRequest(topics=[]), MetadataResponse)

    def _controller(self) -> Place | None:
        found = self._metadata()
        return next(((each.host, each.port) for each in found.brokers if each.node_id == found.controller_id), None)

    def coordinator(self, group: str) -> Place | None:
        """The broker that coordinates a group; None if there is none now."""
        place = self._first()
        has_several = self.knows(FindCoordinatorRequest, place) >= _KNOWS_SEVERAL_KEYS
        request = FindCoordinatorRequest(coordinator_keys=[group]) if has_several else FindCoordinatorRequest(key=group)
        answer = self.ask(place, request, FindCoordinatorResponse)
        found = answer.coordinators[0] if has_several else answer
        if found.error_code in _PASSING:
            return None
        check(found.error_code, found.error_message)
        return found.host, found.port

    def _first(self) -> Place:
        """A broker that is connected already, or one of those that the user named."""
        for place, connection in self._connections.items():
            if not connection.is_lost:
                return place
        failure: click.ClickException | None = None
        for text in self._cluster.address.split(","):
            host, _, port = text.strip().rpartition("://")[2].rpartition(":")
            place = (host.strip("[]"), int(port)) if host and port.isdecimal() else (port, _DEFAULT_PORT)
            try:
                self._runner.run(self._connect(place))
            except click.ClickException as error:
                failure = error
            else:
                return place
        assert failure is not None
        raise failure

    async def _ask(self, place: Place, request: Message) -> Message | None:
        connection = await self._connect(place)
        return await response_of(lambda done: connection.send(request, done))

    async def _connect(self, place: Place) -> BrokerConnection:
        connection = self._connections.get(place)
        if connection is None or connection.is_lost:
            try:
                async with asyncio.timeout(CONNECT_LIMIT_S):
                    connection = await BrokerConnection.open(
                        *place, _CLIENT_ID, timeout_s=TIMEOUT_S, login=self._login, tls=self._tls
                    )
            except OSError as error:
                text = str(error) or "it does not answer"
                raise click.ClickException(f"no connection to the broker {place[0]}:{place[1]}: {text}") from error
            self._connections[place] = connection
        return connection


@contextmanager
def direct_client(cluster: Cluster) -> Iterator[DirectClient]:
    """A client for the requests that librdkafka does not have."""
    check_reachable(cluster.address)
    with asyncio.Runner() as runner:
        client = DirectClient(cluster, runner)
        try:
            yield client
        finally:
            client.close()


def check(code: int, message: str | None = None) -> None:
    """Raise click.ClickException if a broker has answered with an error."""
    if code:
        name = ErrorCode(code).name
        raise click.ClickException(f"{message.rstrip('.')} ({name})" if message else name.lower().replace("_", " "))


def security(settings: Mapping[str, str]) -> tuple[Authenticator | None, Contexts | None]:
    """Login and TLS, from settings of librdkafka. Raises click.ClickException."""
    unusable = next((name for name in settings if _SECURITY.fullmatch(name) and name not in _USABLE), None)
    if unusable is not None:
        raise click.ClickException(
            f"the setting {unusable} cannot be used here; those that can: {', '.join(sorted(_USABLE))}"
        )
    protocol = settings.get("security.protocol", "PLAINTEXT").upper()
    login = tls = None
    if protocol.startswith("SASL_"):
        mechanism = settings.get("sasl.mechanism", settings.get("sasl.mechanisms", "GSSAPI"))
        if mechanism == "OAUTHBEARER" and _TOKEN_URL in settings:
            login = _bearer_login(settings)
        elif mechanism in (*HASHES, "PLAIN"):
            user, password = settings.get("sasl.username", ""), settings.get("sasl.password", "")
            login = PasswordAuthenticator(Credentials(mechanism, user, password), secrets.token_urlsafe)
        else:
            usable = f"there are PLAIN, {', '.join(HASHES)}, and OAUTHBEARER with {_TOKEN_URL}"
            raise click.ClickException(f"{mechanism} cannot be used here; {usable}")
    if protocol.endswith("SSL"):
        try:
            tls = Contexts(_tls_settings(settings), is_server=False)
        except (ConfigError, OSError) as error:
            raise click.ClickException(str(error)) from error
    return login, tls


def _bearer_login(settings: Mapping[str, str]) -> Authenticator:
    """A login with tokens of the server that the settings name."""
    from corral.kafka.client.authentication import BearerAuthenticator, SaslSettings
    from corral.system.host import Machine

    options = {option: settings[name] for option, name in _OF_TOKENS.items() if name in settings}
    return BearerAuthenticator(SaslSettings("OAUTHBEARER", options, settings[_TOKEN_URL]), Machine())


def _tls_settings(settings: Mapping[str, str]) -> TlsSettings:
    trust_store = _pem(settings, "ssl.ca")
    key_store = None
    if "ssl.keystore.location" in settings:
        path = Path(settings["ssl.keystore.location"])
        password = settings.get("ssl.keystore.password", "")
        key_store = StoreFile(setting="ssl.keystore.location", path=path, type="PKCS12", password=password)
    else:
        certificate, key = _pem(settings, "ssl.certificate"), _pem(settings, "ssl.key")
        if certificate is not None and key is not None:
            text, key_password = f"{key.text}\n{certificate.text}", settings.get("ssl.key.password")
            key_store = StoreFile(setting=certificate.setting, path=None, text=text, key_password=key_password)
    checks_names = settings.get("ssl.endpoint.identification.algorithm", "https") not in ("", "none")
    return TlsSettings(key_store=key_store, trust_store=trust_store, checks_host_names=checks_names)


def _pem(settings: Mapping[str, str], name: str) -> StoreFile | None:
    """What a setting has, or the file that another one names."""
    location = settings.get(f"{name}.location")
    if location is not None:
        return StoreFile(setting=f"{name}.location", path=None, text=Path(location).read_text("utf-8"))
    text = settings.get(f"{name}.pem")
    return None if text is None else StoreFile(setting=f"{name}.pem", path=None, text=text)
