"""Commands ask a server on this machine over TLS if it takes no clients without it."""

from __future__ import annotations

import ssl
from dataclasses import replace
from typing import TYPE_CHECKING

import click

from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import TlsSettings, make_context

if TYPE_CHECKING:
    from socket import socket

__all__ = ["secure"]


def secure(connection: socket, settings: TlsSettings | None) -> socket:
    """The connection, secured with the server's own certificate. Without settings it stays as it is.

    Raises:
        OSError: the handshake failed.
        click.ClickException: the certificate cannot be used.
    """
    if settings is None:
        return connection
    try:
        context = make_context(replace(settings, checks_host_names=False), is_server=False)
    except ConfigError as error:
        raise click.ClickException(str(error)) from error
    # Nothing secret is sent, and the trust store may only have the authorities of clients.
    context.verify_mode = ssl.CERT_NONE
    return context.wrap_socket(connection)
