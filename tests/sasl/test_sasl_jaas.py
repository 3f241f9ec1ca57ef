"""JAAS configurations, as administrators write them."""

from __future__ import annotations

import pytest

from corral.sasl.jaas import JaasError, parse_jaas_file, parse_jaas_setting

FILE = r"""
// Users of the service
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule Required  /* any letter case */
        user_super="a b\"c\\"
        user_alice=plain-word_1
        "user_b"='d;{}//e'; // the end
};
Client {
    com.sun.security.auth.module.Krb5LoginModule sufficient
        useKeyTab=true keyTab="${home}/client.keytab" principal="client/host@REALM";
    org.example.Other optional;
};
"""


def test_a_file_with_sections() -> None:
    sections = parse_jaas_file(FILE, {"home": "/etc"})
    assert list(sections) == ["Server", "Client"]
    (digest,) = sections["Server"]
    assert digest.name.endswith(".DigestLoginModule")
    assert digest.flag == "required"
    assert digest.users == {"super": 'a b"c\\', "alice": "plain-word_1", "b": "d;{}//e"}
    kerberos, other = sections["Client"]
    assert kerberos.options["keyTab"] == "/etc/client.keytab"
    assert kerberos.options["principal"] == "client/host@REALM"
    assert other.options == {}
    assert "plain-word_1" not in repr(sections)


def test_an_empty_section_is_as_none() -> None:
    assert list(parse_jaas_file("Server { a.B required; }; Client {};")) == ["Server"]


def test_a_setting_has_one_module() -> None:
    module = parse_jaas_setting(
        'org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="${x}="'
        ' user_admin="\\u" user_bob="b=1";'
    )
    assert module.options["password"] == "${x}="
    assert module.users == {"admin": "u", "bob": "b=1"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "line 1: the class of a login module is missing"),
        ("a.B", "line 1: required, or another flag, is missing"),
        ("a.B\nmandatory x=1;", "line 2: after a.B one of required, .* is expected"),
        ("a.B required x=hidden", "line 1: ; after the last option is missing"),
        ('a.B required x="hidden;', "line 1: a quote or comment has no end"),
        ("a.B required x hidden;", "line 1: = is missing"),
        ("a.B required x=;", "line 1: the value of x is missing"),
        ("a.B required x=hidden; a.C required;", "line 1: only one login module is allowed"),
    ],
)
def test_mistakes_are_named_without_values(text: str, message: str) -> None:
    with pytest.raises(JaasError, match=message) as caught:
        parse_jaas_setting(text)
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("A { a.B required; }", "line 1: ; is missing"),
        ("A {\n;};", "line 2: the class of a login module is missing"),
        ("A { a.B required; };\nA { a.B required; };", "line 2: there is a section A already"),
        ('A { a.B required x="${y}"; };', "line 1: there is no property y"),
        ("/* A", "line 1: a quote or comment has no end"),
    ],
)
def test_mistakes_in_files(text: str, message: str) -> None:
    with pytest.raises(JaasError, match=message):
        parse_jaas_file(text)
