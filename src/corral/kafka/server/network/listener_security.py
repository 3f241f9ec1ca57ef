"""TLS of the broker's connections: those that it accepts, and those to other brokers.

``ssl.*`` settings of a listener may change while the broker runs. New connections use the new ones.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.kafka.server.config.listener_keys import LISTENER_PREFIX, prefix_of
from corral.kafka.server.config.tls import tls_of
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import Contexts, make_context
from corral.system.tls.key_stores import read_key

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cryptography import x509

    from corral.kafka.server.config.model import BrokerConfig
    from corral.system.tls.contexts import TlsSettings
    from corral.system.tls.key_stores import StoreFile


class ListenerSecurity:
    """The contexts of a broker."""

    def __init__(self, config: BrokerConfig) -> None:
        """Raises ConfigError."""
        self._config = config
        self._changed: Mapping[str, str] = {}
        """The settings of ``ssl.*`` that were changed while the broker runs."""
        names = [address.listener for address in config.network.addresses]
        self._accepting = {name: Contexts(tls) for name in names if (tls := config.tls_of(name)) is not None}
        between = config.tls_of(config.network.inter_broker_listener)
        self.to_brokers = Contexts(between, is_server=False) if between is not None else None
        """For connections to other brokers; None without TLS."""

    def of(self, listener: str) -> Contexts | None:
        """For the connections of a listener; None without TLS."""
        return self._accepting.get(listener)

    def check(self, dynamic: Mapping[str, str]) -> None:
        """Try dynamic settings before they are stored. Passwords are decrypted. Raises ConfigError."""
        changed = _of_listeners(dynamic)
        for listener in self._accepting:
            if any(key.startswith(prefix_of(listener)) for key in (*changed, *self._changed)):
                new = self._settings(listener, changed)
                make_context(new, is_server=True)
                self._check_owner(self._settings(listener, self._changed), new)

    def configure(self, dynamic: Mapping[str, str]) -> None:
        """Use the dynamic settings. Raises ConfigError, and what was in force before stays so."""
        changed = _of_listeners(dynamic)
        if changed == self._changed:
            return
        for listener, contexts in self._accepting.items():
            contexts.configure(self._settings(listener, changed))
        if self.to_brokers is not None:
            self.to_brokers.configure(self._settings(self._config.network.inter_broker_listener, changed))
        self._changed = changed

    def _check_owner(self, old: TlsSettings, new: TlsSettings) -> None:
        """Raise ConfigError if clients would no longer recognise the broker by its certificate."""
        if old.key_store == new.key_store or old.key_store is None or new.key_store is None:
            return
        try:
            before = _certificate(old.key_store)
        except ConfigError:
            # The old file is gone. Clients are better off with the new one.
            return
        after = _certificate(new.key_store)
        keys = self._config.tls
        if not keys.ssl_allow_dn_changes and after.subject != before.subject:
            raise new.key_store.error(
                f"the certificate is for {after.subject.rfc4514_string()}, the one in use for"
                f" {before.subject.rfc4514_string()}; ssl.allow.dn.changes=true allows that"
            )
        missing = _names(before) - _names(after)
        if missing and not keys.ssl_allow_san_changes:
            raise new.key_store.error(
                f"the certificate lacks names of the one in use: {', '.join(sorted(missing))};"
                " ssl.allow.san.changes=true allows that"
            )

    def _settings(self, listener: str, changed: Mapping[str, str]) -> TlsSettings:
        return tls_of(listener, self._config.tls, {**self._config.texts, **changed})


def _of_listeners(dynamic: Mapping[str, str]) -> dict[str, str]:
    return {key: text for key, text in dynamic.items() if key.startswith(LISTENER_PREFIX) and ".ssl." in key}


def _certificate(store: StoreFile) -> x509.Certificate:
    # Imported here because most brokers start sooner without it.
    from cryptography import x509

    return x509.load_pem_x509_certificates(read_key(store).pem)[0]


def _names(certificate: x509.Certificate) -> set[str]:
    """The host names and addresses that a certificate is for."""
    from cryptography import x509

    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return set()
    return {str(each.value) for each in names}
