"""Settings and URLs are shown without their secrets."""

import pytest

from corral.system.settings.redaction import (
    is_secret,
    redact_assignment,
    redact_properties,
    redact_text,
    redact_tree,
    redact_url,
)


@pytest.mark.parametrize(
    "name",
    [
        "ssl.keystore.password",
        "ssl.keystore.key",
        "listener.name.a.plain.sasl.jaas.config",
        "KAFKA_SASL_JAAS_CONFIG",
        "AWS_SECRET_ACCESS_KEY",
        "delegation.token.master.key",
        "DigestAuthenticationProvider.superDigest",
        "basic.auth.user.info",
        "Authorization",
        "X-Api-Key",
        "OTEL_EXPORTER_OTLP_HEADERS",
        "DB_PASS",
    ],
)
def test_secret_names(name):
    assert is_secret(name)


@pytest.mark.parametrize("name", ["listeners", "ssl.keystore.location", "delegation.token.expiry.time.ms", "key"])
def test_ordinary_names(name):
    assert not is_secret(name)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("http://registry:8081/apis", "http://registry:8081/apis"),
        ("http://ada:hush@registry:8081/apis", "http://***@registry:8081/apis"),
        ("http://ada:hu/sh@registry", "http://***@registry"),
        ("http://ada:12/3@registry", "http://***@registry"),
        ("mysql://ada:h@u/s?h#@db/shop", "mysql://***@db/shop"),
        ("mysql://ada:hu sh@db", "mysql://***@db"),
        ("http://a:1,http://ada:hu,sh@b/p,http://[::1]:3", "http://a:1,http://***@b/p,http://[::1]:3"),
        ("http://ada:hush@a,http://bob:hush@b", "http://***@a,http://***@b"),
        ("http://ada:hush,http://hush@b", "http://***@b"),
        ("https://hush@host", "https://***@host"),
        ("https://host/a@b", "https://host/a@b"),
        ("https://[::1/keys?sig=hush&hush#hush", "https://[::1/keys?sig=***&***#***"),
    ],
)
def test_urls(url, shown):
    assert redact_url(url) == shown
    assert redact_url(shown) == shown
    assert redact_assignment(f"endpoint={url}") == f"endpoint={shown}"


def test_webhook_urls_lose_their_path():
    assert redact_url("https://chat/services/T0@B0/hush", secret_path=True) == "https://chat/***"
    assert redact_url("https://ada:hush@chat:8443?hush", secret_path=True) == "https://***@chat:8443/***"
    assert redact_url("https://chat/", secret_path=True) == "https://chat/"


@pytest.mark.parametrize(
    ("argument", "shown"),
    [
        ("ssl.key.password=hu=sh", "ssl.key.password=***"),
        ("ssl.key.password:hu=sh", "ssl.key.password:***"),
        ("ssl.key.password=", "ssl.key.password="),
        ("listeners=A://:9092,B://b:9093", "listeners=A://:9092,B://b:9093"),
        (
            "KAFKA_OPTS=-Da=b -Dzookeeper.ssl.keyStore.password=hush",
            "KAFKA_OPTS=-Da=b -Dzookeeper.ssl.keyStore.password=***",
        ),
    ],
)
def test_assignments(argument, shown):
    assert redact_assignment(argument) == shown


def test_jaas_text():
    text = 'PlainLoginModule required username="ada" password="hu\\" sh" user_bob = \'hush\' clientSecret=hush;'
    assert redact_text(text) == 'PlainLoginModule required username="ada" password=*** user_bob = *** clientSecret=***;'


@pytest.mark.parametrize(
    "text",
    [
        "azblob.account.key={}",
        "AccountName=shop;AccountKey={};EndpointSuffix=example",
        "No suitable driver found for jdbc:oracle:thin:{}@db:1521/shop",
        '{{"type": "service_account", "private_key": "{}", "project_id": "shop"}}',
        'Cannot start with {{"database.password":"{}"}}',
        "key=-----BEGIN RSA PRIVATE KEY-----{}-----END RSA PRIVATE KEY-----",
        "ConfigException: Invalid value {} for configuration snowflake.private.key: it is no key",
    ],
)
def test_secrets_in_configs_and_traces_of_connectors(text):
    assert redact_text(text.format("hu/sh")) == text.format("***")


def test_text_without_secrets_stays():
    text = 'Invalid value x for configuration tasks.max: {"topics": "a"} at jdbc:oracle:thin:@db:1521/shop'
    assert redact_text(text) == text


def test_properties_file():
    text = "tickTime=2000\nssl.keyStore.password = hu\\\n  sh\r\n# old.password hush\nurl=http://a:hush@b\n"
    shown = redact_properties(text)
    assert shown == "tickTime=2000\nssl.keyStore.password = ***\r\n# old.password ***\nurl=http://***@b\n"


def test_trees():
    given = {"a": [{"password": 7, "url": "http://a:b/c@d", "n": 1}], "headers": {"X": "hush"}, "secret": None}
    shown = {"a": [{"password": "***", "url": "http://***@d", "n": 1}], "headers": {"X": "***"}, "secret": None}
    assert redact_tree(given) == shown
