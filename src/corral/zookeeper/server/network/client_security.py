"""TLS on the ports for clients: on a port of its own, on the client port beside plain text, or on the only port."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from corral.system import timeouts
from corral.system.net.listeners import listen

if TYPE_CHECKING:
    from corral.system.host import Machine
    from corral.system.metrics.instruments import HandshakeCounts
    from corral.system.net.listeners import Listener
    from corral.system.repeated_warnings import RateLimitedLog
    from corral.system.tls.handshakes import Handshakes
    from corral.zookeeper.server.config import ServerConfig


class ClientSecurity:
    """The handshakes of both ports; None where there is only plain text."""

    def __init__(self, config: ServerConfig, limited_log: RateLimitedLog, counts: HandshakeCounts) -> None:
        """Raises ConfigError if the certificates cannot be used."""
        self._config = config
        self.client_port: Handshakes | None = None
        self.secure_port: Handshakes | None = None
        secure = config.secure
        if not secure.is_enabled:
            return
        # Imported here because servers without TLS start sooner without them.
        from corral.system.tls.contexts import Contexts
        from corral.system.tls.handshakes import Handshakes

        contexts = Contexts(secure.tls)
        note_refusal = None
        if config.auth.audit_enabled:
            from corral.zookeeper.server.audit import note_refused_handshake

            note_refusal = note_refused_handshake
        secured = partial(
            Handshakes,
            contexts,
            limited_log,
            max_idle_s=timeouts.connect_s(),
            checks_addresses=secure.checks_host_names and secure.checks_names_of_clients,
            allows_reverse_lookup=secure.allows_reverse_lookup,
            note_refusal=note_refusal,
            counts=counts,
        )
        if secure.client_port_unification or secure.is_only_port:
            self.client_port = secured(takes_plain_text=secure.client_port_unification)
        if secure.secure_client_port is not None and not secure.is_only_port:
            self.secure_port = secured()

    async def open_secure_port(self, machine: Machine) -> Listener | None:
        """Listen at the port for clients with TLS, if it is another one than the client port. Raises OSError."""
        secure, backlog = self._config.secure, self._config.listen_backlog
        if secure.secure_client_port is None or secure.is_only_port:
            return None
        return await listen(machine, secure.secure_client_port_address, secure.secure_client_port, backlog=backlog)
