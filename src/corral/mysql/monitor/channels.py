"""The ways on which people are told: log, mail, webhook, or a program of their own."""

from __future__ import annotations

import json
import logging
import os
import smtplib
import subprocess
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.message import EmailMessage
from typing import TYPE_CHECKING, Final, Protocol

from corral.mysql.monitor.alarms import Occasion
from corral.system.http.client import fetch
from corral.system.net.urls import is_loopback, parse_url
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import client_context

if TYPE_CHECKING:
    from corral.mysql.monitor.alarms import Notice

_PATIENCE_S: Final = 10.0
_RESPONSE_BYTES_MAX: Final = 1 << 20
_MAIL_SCHEMES: Final = ("smtp", "smtps")

log = logging.getLogger("corral.replicator")


def sentence(notice: Notice) -> str:
    """The notice for people."""
    since = datetime.fromtimestamp(notice.since_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    match notice.occasion:
        case Occasion.BEGUN:
            return f"task {notice.task} {notice.text}"
        case Occasion.LASTS:
            return f"task {notice.task} {notice.text} (since {since})"
        case Occasion.ENDED:
            return f"over: task {notice.task} {notice.text} (since {since})"


class Channel(Protocol):
    """Sends notices. Called in a thread."""

    def send(self, notice: Notice) -> None:
        """Raises an exception if nobody was told."""


class Log:
    """Into the log of the monitor."""

    def send(self, notice: Notice) -> None:
        """See :class:`Channel`."""
        level = logging.INFO if notice.occasion is Occasion.ENDED else logging.WARNING
        log.log(level, "%s", sentence(notice))


@dataclass(frozen=True, slots=True)
class Mail:
    """Through a mail server. ``url`` is ``smtp://[USER:PASSWORD@]HOST[:PORT]`` or ``smtps://…``."""

    url: str = field(repr=False)
    sender: str
    recipients: tuple[str, ...]

    def __post_init__(self) -> None:
        try:
            parse_url(self.url, _MAIL_SCHEMES)
        except ValueError as error:
            raise ConfigError(f"the mail server {error}") from None
        if not self.recipients:
            raise ConfigError("mail needs recipients")

    def send(self, notice: Notice) -> None:
        """See :class:`Channel`."""
        message = EmailMessage()
        # A line break in a header would add headers.
        message["Subject"] = " ".join(f"Replicator: {sentence(notice)}".split())[:200]
        message["From"] = self.sender
        message["To"] = ", ".join(self.recipients)
        message.set_content(f"{sentence(notice)}\n")
        server = parse_url(self.url, _MAIL_SCHEMES)
        connection: smtplib.SMTP
        if server.scheme == "smtps":
            connection = smtplib.SMTP_SSL(server.host, server.port or 0, timeout=_PATIENCE_S, context=client_context())
        else:
            connection = smtplib.SMTP(server.host, server.port or 0, timeout=_PATIENCE_S)
        with connection:
            # A relay on this machine usually has a self-signed certificate, and without a password nothing is at risk.
            if server.scheme == "smtp" and (server.credentials is not None or not is_loopback(server.host)):
                connection.ehlo_or_helo_if_needed()
                if connection.has_extn("starttls"):
                    connection.starttls(context=client_context())
                elif server.credentials is not None:
                    raise smtplib.SMTPNotSupportedError(
                        f"{server.authority} does not offer STARTTLS, so the password is not sent: enable TLS there,"
                        " or use smtps://"
                    )
            if server.credentials is not None:
                connection.login(*server.credentials)
            connection.send_message(message)


@dataclass(frozen=True, slots=True)
class Webhook:
    """A POST with a JSON object, whose ``text`` chat programs show."""

    url: str = field(repr=False)

    def __post_init__(self) -> None:
        try:
            parse_url(self.url)
        except ValueError as error:
            raise ConfigError(f"the webhook {error}") from None

    def send(self, notice: Notice) -> None:
        """See :class:`Channel`."""
        body = notice._asdict() | {"occasion": notice.occasion.value, "text": sentence(notice), "problem": notice.text}
        content, headers = json.dumps(body).encode(), {"Content-Type": "application/json"}
        fetch(self.url, content, headers, timeout_s=_PATIENCE_S, max_bytes=_RESPONSE_BYTES_MAX).successful_body()


@dataclass(frozen=True, slots=True)
class Command:
    """A program, which gets the notice in its environment: what tasks are called never becomes part of a command."""

    arguments: tuple[str, ...]

    def send(self, notice: Notice) -> None:
        """See :class:`Channel`."""
        described = {
            "CORRAL_OCCASION": notice.occasion.value,
            "CORRAL_TASK": notice.task,
            "CORRAL_PROBLEM": notice.kind,
            "CORRAL_TEXT": sentence(notice),
        }
        subprocess.run(self.arguments, env=os.environ | described, timeout=_PATIENCE_S, check=True)
