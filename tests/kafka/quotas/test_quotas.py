"""Quotas: their names in requests and in ZooKeeper."""

from __future__ import annotations

import pytest

from corral.kafka.protocol.errors import RequestError
from corral.kafka.quotas.entities import (
    Match,
    QuotaChange,
    apply_changes,
    check_filter,
    entity_path,
    is_wanted,
    parse_entity,
    read_quotas,
)


@pytest.mark.parametrize(
    ("parts", "path"),
    [
        ([("user", "a b")], "users/a%20b"),
        ([("user", None)], "users/<default>"),
        ([("client-id", "c"), ("user", "u")], "users/u/clients/c"),
        ([("client-id", None)], "clients/<default>"),
        ([("ip", "::1")], "ips/%3A%3A1"),
    ],
)
def test_entities(parts: list[tuple[str, str | None]], path: str) -> None:
    assert entity_path(parts) == path
    assert parse_entity(path) == dict(parts)


@pytest.mark.parametrize(
    "parts", [[], [("user", "")], [("host", "h")], [("ip", "1.1.1.1"), ("user", "u")], [("ip", "no address")]]
)
def test_impossible_entities(parts: list[tuple[str, str | None]]) -> None:
    with pytest.raises(RequestError):
        entity_path(parts)


def test_order_is_that_of_kafka() -> None:
    assert list(parse_entity("users/u/clients/c")) == ["client-id", "user"]
    config = {"producer_byte_rate": "1", "password": "x", "request_percentage": "2.5", "consumer_byte_rate": "3"}
    assert list(read_quotas(config).items()) == [
        ("consumer_byte_rate", 3),
        ("request_percentage", 2.5),
        ("producer_byte_rate", 1),
    ]


def test_changes() -> None:
    config = {"producer_byte_rate": "10", "SCRAM-SHA-256": "secret"}
    changes = [QuotaChange("producer_byte_rate", None), QuotaChange("request_percentage", 50.0)]
    assert apply_changes("users/u", config, changes) == {"SCRAM-SHA-256": "secret", "request_percentage": "50.0"}
    for change in (QuotaChange("producer_byte_rate", 1.5), QuotaChange("connection_creation_rate", 1)):
        with pytest.raises(RequestError):
            apply_changes("users/u", config, [change])


def test_filters() -> None:
    user, pair = {"user": "u"}, {"user": None, "client-id": "c"}
    any_user = check_filter([("user", Match(2, None))])
    assert is_wanted(user, any_user, is_strict=True)
    assert is_wanted(pair, any_user, is_strict=False)
    assert not is_wanted(pair, any_user, is_strict=True)
    assert is_wanted(pair, check_filter([("user", Match(1, None))]), is_strict=False)
    assert not is_wanted(user, check_filter([("user", Match(0, "v"))]), is_strict=False)
