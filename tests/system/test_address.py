"""``host:port`` in all its forms."""

import pytest

from corral.system.net.address import Address, parse_address, parse_bootstrap_servers, split_address


@pytest.mark.parametrize(
    ("text", "address", "printed"),
    [
        (" a:1 ", ("a", 1), "a:1"),
        ("a", ("a", 7), "a:7"),
        ("[::1]:65535", ("::1", 65535), "[::1]:65535"),
        ("[::1]", ("::1", 7), "[::1]:7"),
        ("::1", ("::1", 7), "[::1]:7"),
    ],
)
def test_an_address_is_parsed_and_printed(text, address, printed):
    assert parse_address(text, 7) == address
    assert str(Address(*address)) == printed


@pytest.mark.parametrize(
    ("text", "message"),
    [
        *((text, "form host:port") for text in ("", "a", "a:", ":1", "[::1]", "a:b:1")),
        *((text, r"form \[IPv6") for text in ("[::1", "[]:1", "[::1]1")),
        *((text, "from 1 to 65535") for text in ("a:0", "a:65536", "a:-1", "a:x", "a:\N{SUPERSCRIPT TWO}")),
        ("a b:1", "not a host name"),
        ("::1:9092", r"needs brackets: \[::1\]:9092"),
    ],
)
def test_an_invalid_address_is_refused(text, message):
    with pytest.raises(ValueError, match=message):
        parse_address(text)


def test_bootstrap_servers_may_have_a_protocol_and_lack_a_port():
    assert parse_bootstrap_servers("SSL://a:1, b,,[::1]") == [("a", 1), ("b", 9092), ("::1", 9092)]
    with pytest.raises(ValueError, match="names no broker"):
        parse_bootstrap_servers(" , ")


@pytest.mark.parametrize(
    ("text", "host"), [("a:2181", "a"), (":2181", ""), ("2181", ""), ("[::1]:2181", "::1"), ("::1:2181", "::1")]
)
def test_a_published_address_may_lack_host_or_brackets(text, host):
    assert split_address(text) == (host, 2181)
