"""The TLS settings of client properties, in Java's names and in librdkafka's."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from pathlib import Path

from corral.system.input_files import read_input_text
from corral.system.settings.errors import ConfigError
from corral.system.tls.contexts import PROTOCOLS, Contexts, TlsSettings
from corral.system.tls.key_stores import StoreFile


@dataclass(frozen=True, slots=True)
class ClientTls:
    """What Java's client can be told, and three settings that only librdkafka has."""

    common: TlsSettings
    verifies: bool = True
    crl_file: str = ""
    openssl_ciphers: str = ""


class ClientContexts(Contexts):
    """TLS contexts that also follow librdkafka's settings."""

    def __init__(self, settings: ClientTls) -> None:
        """Raises ConfigError."""
        super().__init__(settings.common, is_server=False)
        self._client_settings = settings
        self._adjusted: ssl.SSLContext | None = None
        try:
            self.current()
        except OSError as error:
            raise ConfigError(f"ssl.crl.location or ssl.cipher.suites cannot be used: {error}") from None

    def current(self) -> ssl.SSLContext:
        """See the base class. Raises OSError."""
        context, settings = super().current(), self._client_settings
        if context is not self._adjusted:
            if not settings.verifies:
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
            if settings.crl_file:
                context.load_verify_locations(settings.crl_file)
                context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
            if settings.openssl_ciphers:
                context.set_ciphers(settings.openssl_ciphers)
            self._adjusted = context
        return context


def read_tls(unread: dict[str, str]) -> ClientTls:
    """Take the TLS settings out of ``unread``. Raises ConfigError."""
    name_check = _choice(unread, "ssl.endpoint.identification.algorithm", "https", "none", "")
    protocols = _items(unread.pop("ssl.enabled.protocols", "")) or tuple(PROTOCOLS)
    # Java's ssl.protocol is the newest version that is offered.
    if _choice(unread, "ssl.protocol", "TLSv1.3", "TLSv1.2", "TLS", "SSL", "") == "TLSv1.2":
        protocols = tuple(name for name in protocols if name != "TLSv1.3")
    ciphers = unread.pop("ssl.cipher.suites", "")
    has_java_names = ciphers.startswith(("TLS_", "SSL_")) and ":" not in ciphers
    common = TlsSettings(
        key_store=_read_key_store(unread),
        trust_store=_read_trust_store(unread),
        protocols=protocols,
        ciphers=_items(ciphers) if has_java_names else (),
        checks_host_names=name_check == "https",
        protocols_setting="ssl.enabled.protocols",
        ciphers_setting="ssl.cipher.suites",
    )
    verifies = _choice(unread, "enable.ssl.certificate.verification", "true", "false", "1", "0") in ("true", "1")
    return ClientTls(common, verifies, unread.pop("ssl.crl.location", ""), "" if has_java_names else ciphers)


def _choice(unread: dict[str, str], key: str, *choices: str) -> str:
    """One of ``choices``, in any letter case. The first is the default."""
    value = unread.pop(key, choices[0]).lower()
    for choice in choices:
        if choice.lower() == value:
            return choice
    raise ConfigError(f"{key} has to be one of {', '.join(choice or 'empty' for choice in choices)}", key)


def _items(text: str) -> tuple[str, ...]:
    return tuple(text.replace(",", " ").split())


def read_store(unread: dict[str, str], name: str, key_password: str | None = None) -> StoreFile | None:
    """Take the settings of a store file, such as ``ssl.truststore``, out of ``unread``."""
    location, kind, password = (unread.pop(f"{name}.{part}", "") for part in ("location", "type", "password"))
    if not location:
        return None
    # Java's default type reads JKS and PKCS12.
    kind = kind or ("PEM" if location.lower().endswith(".pem") else "JKS")
    return StoreFile(
        setting=f"{name}.location", path=Path(location), type=kind, password=password, key_password=key_password
    )


def _read_trust_store(unread: dict[str, str]) -> StoreFile | None:
    store = read_store(unread, "ssl.truststore")
    text = read_pem(unread, "ssl.ca", "ssl.truststore.certificates")
    return StoreFile(setting="ssl.truststore.certificates or ssl.ca", path=None, text=text) if text else store


def _read_key_store(unread: dict[str, str]) -> StoreFile | None:
    password = unread.pop("ssl.key.password", "") or None
    store = read_store(unread, "ssl.keystore", password)
    key = read_pem(unread, "ssl.key", "ssl.keystore.key")
    chain = read_pem(unread, "ssl.certificate", "ssl.keystore.certificate.chain")
    if not key and not chain:
        return store
    text = key if key == chain else f"{key}\n{chain}"
    return StoreFile(setting="ssl.keystore.key or ssl.key", path=None, text=text, key_password=password)


def read_pem(unread: dict[str, str], name: str, java_key: str = "") -> str:
    """PEM text from ``NAME.location``, a file or directory, from ``NAME.pem``, or from Java's key (KIP-651)."""
    java_text, text, location = (unread.pop(key, "") for key in (java_key, f"{name}.pem", f"{name}.location"))
    # With "probe" librdkafka looks for the CAs of this machine, which is the default here.
    if not location or (location == "probe" and name.endswith(".ca")):
        return _with_line_breaks(text or java_text)
    path = Path(location)
    try:
        files = sorted(filter(Path.is_file, path.iterdir())) if path.is_dir() else [path]
        # Even an empty file must not fall back to the CAs of this machine.
        return "\n".join(read_input_text(file, "iso-8859-1") for file in files) + "\n"
    except OSError as error:
        raise ConfigError(f"{name}.location={location}: {error.strerror}", f"{name}.location") from None


def _with_line_breaks(pem: str) -> str:
    """Continued lines of a properties file lose their line breaks. Java accepts that, OpenSSL does not."""
    lines = []
    for part in pem.split("-----"):
        if part.startswith(("BEGIN ", "END ")):
            lines.append(f"-----{part}-----")
        elif ":" in part:
            # The headers of an encrypted key in OpenSSL's own format.
            lines.append(part.strip())
        else:
            body = "".join(part.split())
            lines += [body[start : start + 64] for start in range(0, len(body), 64)]
    return "".join(f"{line}\n" for line in lines)
