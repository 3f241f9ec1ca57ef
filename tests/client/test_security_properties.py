"""A TLS setting of a ZooKeeper client takes effect, is refused, or is reported."""

from __future__ import annotations

import pytest

from corral.client.security import read_security
from corral.system.settings.errors import ConfigError


@pytest.mark.parametrize(("algorithm", "checks_name"), [("HTTPS", True), ("", False)])
def test_the_file_of_kafkas_tools_turns_tls_on(algorithm, checks_name):
    given = {"zookeeper.ssl.client.enable": "true", "zookeeper.ssl.endpoint.identification.algorithm": algorithm}
    security = read_security(given)
    assert (security.contexts.current().check_hostname, security.unused) == (checks_name, ())
    with pytest.raises(ConfigError, match=r"missing\.jks"):
        read_security(given | {"zookeeper.ssl.truststore.location": "missing.jks"})


@pytest.mark.parametrize("key", ["client.secured", "ssl.client.enabled", "ssl.trustStore.locaton"])
def test_a_misspelt_key_is_refused(key):
    with pytest.raises(ConfigError, match="did you mean"):
        read_security({f"zookeeper.{key}": "true"})


def test_tls_settings_without_tls_are_reported():
    given = {"zookeeper.ssl.trustStore.location": "a.jks", "zookeeper.ssl.quorum.trustStore.passwordPath": "b"}
    assert read_security(given).unused == ("ssl.trustStore.location", "ssl.quorum.trustStore.passwordPath")
