"""TLS for the status requests to a server on this machine that accepts no clients without it."""

from __future__ import annotations

import ssl
from dataclasses import replace

from corral.ops.errors import OpsError
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import TlsSettings, make_context


def local_context(settings: TlsSettings) -> ssl.SSLContext:
    """A client context with the server's own certificate. Raises OpsError if the certificate cannot be used."""
    try:
        context = make_context(replace(settings, checks_host_names=False), is_server=False)
    except ConfigError as error:
        raise OpsError(str(error)) from error
    # Nothing secret is sent, and the trust store may have only the CAs of clients.
    context.verify_mode = ssl.CERT_NONE
    return context
