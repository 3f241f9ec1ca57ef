"""The broker's connection to ZooKeeper: ``zookeeper.ssl.*``, and the section ``Client`` of the JAAS file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from corral.kafka.server.config.authentication import JAAS_FILE
from corral.system.settings.declarations import admit, setting
from corral.system.settings.errors import ConfigError
from corral.system.settings.sources import system_properties
from corral.system.settings.values import Items, OneOf, Secret, Switch, Text

_STORE: Final = OneOf(("PEM", "PKCS12", "JKS"))


@dataclass(frozen=True, slots=True, kw_only=True)
class ZooKeeperClientSettings:
    """TLS to ZooKeeper. Without ``enable`` the connection is plain text."""

    enable: bool = setting("zookeeper.ssl.client.enable", Switch(), default=False)
    connection_class: str | None = setting("zookeeper.clientCnxnSocket", Text("the name of a class"), None)
    """Java needs another class for TLS."""
    key_store: str | None = setting("zookeeper.ssl.keystore.location", Text("the path of a key store"), None)
    key_store_type: str | None = setting("zookeeper.ssl.keystore.type", _STORE, None)
    key_store_password: str | None = setting("zookeeper.ssl.keystore.password", Secret(), None)
    trust_store: str | None = setting("zookeeper.ssl.truststore.location", Text("the path of a trust store"), None)
    trust_store_type: str | None = setting("zookeeper.ssl.truststore.type", _STORE, None)
    trust_store_password: str | None = setting("zookeeper.ssl.truststore.password", Secret(), None)
    protocol: str | None = setting("zookeeper.ssl.protocol", Text("a version of TLS"), None)
    enabled_protocols: tuple[str, ...] = setting("zookeeper.ssl.enabled.protocols", Items(), ())
    cipher_suites: tuple[str, ...] = setting("zookeeper.ssl.cipher.suites", Items(), ())
    checked_names: str | None = setting("zookeeper.ssl.endpoint.identification.algorithm", OneOf(("https",)), "https")
    """Empty: the server's certificate may have any name."""
    checks_revocation: bool = setting("zookeeper.ssl.crl.enable", Switch(), default=False)
    asks_for_revocation: bool = setting("zookeeper.ssl.ocsp.enable", Switch(), default=False)

    sets_acl: bool = setting("zookeeper.set.acl", Switch(), default=False)
    """Only the brokers may change their znodes."""
    is_private: bool = setting("zookeeper.acl.private", Switch(), default=False)
    """Only the brokers may read them, too. Apache's brokers do not have this key."""

    def __post_init__(self) -> None:
        admit(self)
        if self.is_private and not self.sets_acl:
            raise ConfigError("zookeeper.acl.private=true needs zookeeper.set.acl=true", "zookeeper.acl.private")

    def check_own_coordination(self) -> None:
        """Raise ConfigError for settings that a coordination service in the broker's process cannot honour."""
        for key, is_set in (("zookeeper.set.acl", self.sets_acl), ("zookeeper.ssl.client.enable", self.enable)):
            if is_set:
                raise ConfigError(
                    f"{key}=true cannot be used with the coordination service in the broker's process, which has no "
                    "TLS or logins. Run `corral server zoo.cfg`, and name it with --zookeeper",
                    key,
                )

    def check_identity(self, texts: Mapping[str, str]) -> None:
        """Raise ConfigError if znodes are to belong to the brokers, and these have no identity."""
        if self.sets_acl and not (self.enable and self.key_store) and JAAS_FILE not in texts:
            raise ConfigError(
                "zookeeper.set.acl=true needs an identity of the broker at ZooKeeper: zookeeper.ssl.keystore.location,"
                " or a section Client in a JAAS file",
                "zookeeper.set.acl",
            )

    def properties(self, texts: Mapping[str, str]) -> dict[str, str]:
        """For :func:`corral.connect`. ``texts`` are all settings of the broker."""
        properties = {
            **system_properties(texts),
            "client.secure": str(self.enable),
            "ssl.keyStore.location": self.key_store,
            "ssl.keyStore.type": self.key_store_type,
            "ssl.keyStore.password": self.key_store_password,
            "ssl.trustStore.location": self.trust_store,
            "ssl.trustStore.type": self.trust_store_type,
            "ssl.trustStore.password": self.trust_store_password,
            "ssl.enabledProtocols": ",".join(self.enabled_protocols) or self.protocol,
            "ssl.ciphersuites": ",".join(self.cipher_suites),
            "ssl.hostnameVerification": str(self.checked_names is not None),
            "ssl.crl": str(self.checks_revocation),
            "ssl.ocsp": str(self.asks_for_revocation),
            JAAS_FILE: texts.get(JAAS_FILE),
        }
        return {key: text for key, text in properties.items() if text}
