"""Logins by SASL: the examples of the RFCs, both sides together, and everything that must be refused."""

from __future__ import annotations

import base64

import pytest

from corral.sasl.digest_md5 import DigestClient, DigestServer
from corral.sasl.exchange import AuthenticationError, ClientExchange, ServerExchange
from corral.sasl.plain import PlainClient, PlainServer
from corral.sasl.scram import HASHES, ScramClient, ScramCredential, ScramServer, salt_password

PASSWORDS = {"alice": "secret", "zoë, =x": "pässwörd", "日本": "語"}


def credential(mechanism: str, password: str, salt: bytes = b"salt", iterations: int = 4096) -> ScramCredential:
    salted = salt_password(mechanism, password, salt, iterations)
    return ScramCredential.of_salted(mechanism, salted, salt, iterations)


def scram_server(mechanism: str = "SCRAM-SHA-256") -> ScramServer:
    def find(user: str) -> ScramCredential | None:
        return credential(mechanism, PASSWORDS[user]) if user in PASSWORDS else None

    return ScramServer(mechanism, find, "server-nonce")


def digest_server() -> DigestServer:
    return DigestServer(PASSWORDS, service="zookeeper", realm="zk-sasl-md5", nonce="N")


def sides(mechanism: str, user: str, password: str) -> tuple[ClientExchange, ServerExchange]:
    if mechanism == "PLAIN":
        return PlainClient(user, password), PlainServer(PASSWORDS)
    if mechanism == "DIGEST-MD5":
        return DigestClient(user, password, service="zookeeper", host="zk-sasl-md5", nonce="C"), digest_server()
    return ScramClient(mechanism, user, password, "client-nonce"), scram_server(mechanism)


def log_in(client: ClientExchange, server: ServerExchange) -> str:
    token = client.answer(b"")
    while not client.is_done:
        token = client.answer(server.answer(token))
    assert token == b""
    return server.user


MECHANISMS = ("PLAIN", "DIGEST-MD5", *HASHES)


@pytest.mark.parametrize("mechanism", MECHANISMS)
@pytest.mark.parametrize("user", PASSWORDS)
def test_the_right_password_is_accepted(mechanism: str, user: str) -> None:
    assert log_in(*sides(mechanism, user, PASSWORDS[user])) == user


@pytest.mark.parametrize("mechanism", MECHANISMS)
@pytest.mark.parametrize(("user", "password"), [("alice", "wr0ng"), ("mallory", "secret"), ("alice", "語")])
def test_others_are_refused_without_their_password_in_the_error(mechanism: str, user: str, password: str) -> None:
    client, server = sides(mechanism, user, password)
    with pytest.raises(AuthenticationError) as caught:
        log_in(client, server)
    assert server.user == ""
    assert password not in str(caught.value)
    assert "secret" not in str(caught.value)


def test_scram_example_of_rfc_7677() -> None:
    known = {"user": credential("SCRAM-SHA-256", "pencil", base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ=="))}
    server = ScramServer("SCRAM-SHA-256", known.get, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0")
    client = ScramClient("SCRAM-SHA-256", "user", "pencil", "rOprNGfwEbeRWgbNEkqO")
    nonce = b"rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"

    first = client.answer(b"")
    assert first == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    challenge = server.answer(first)
    assert challenge == b"r=" + nonce + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    final = client.answer(challenge)
    assert final == b"c=biws,r=" + nonce + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    proof = server.answer(final)
    assert proof == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    assert client.answer(proof) == b""
    assert server.user == "user"


def test_digest_example_of_rfc_2831() -> None:
    realm = "elwood.innosoft.com"
    server = DigestServer({"chris": "secret"}, service="imap", realm=realm, nonce="OA6MG9tEQGm2hh")
    server.answer(b"")
    response = (
        b'charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",nc=00000001,'
        b'cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7,qop=auth'
    )
    assert server.answer(response) == b"rspauth=ea40f60335c427b5527b84dbabcdfffd"
    assert server.user == "chris"


def test_the_challenge_is_the_one_of_apaches_server() -> None:
    assert digest_server().answer(b"") == b'realm="zk-sasl-md5",nonce="N",charset=utf-8,algorithm=md5-sess'


def test_a_scram_client_knows_a_server_without_the_password() -> None:
    client = ScramClient("SCRAM-SHA-256", "alice", "secret", "c")
    challenge = scram_server().answer(client.answer(b""))
    client.answer(challenge)
    with pytest.raises(AuthenticationError, match="the server does not know the password"):
        client.answer(b"v=" + b"A" * 43 + b"=")
    for challenge in (b"r=other,s=c2FsdA==,i=4096", b"r=c,s=c2FsdA==,i=4096", b"r=cs,s=c2FsdA==,i=1", b"e=no", b"\xff"):
        client = ScramClient("SCRAM-SHA-256", "alice", "secret", "c")
        client.answer(b"")
        with pytest.raises(AuthenticationError):
            client.answer(challenge)


def test_a_scram_client_does_not_hash_for_minutes() -> None:
    client = ScramClient("SCRAM-SHA-512", "alice", "secret", "c")
    assert client.read_challenge(b"r=cs,s=c2FsdA==,i=2000000").iterations == 2_000_000
    with pytest.raises(AuthenticationError, match="999999999 iterations, which would take too long"):
        client.read_challenge(b"r=cs,s=c2FsdA==,i=999999999")


@pytest.mark.parametrize(
    "tokens",
    [
        (b"",),
        (b"\xff\xfe",),
        (b"n,,n=alice",),
        (b"p=tls-unique,,n=alice,r=c",),
        (b"n,a=bob,n=alice,r=c",),
        (b"n,,n=ali=ce,r=c",),
        (b"n,,n=alice,r=c", b""),
        (b"n,,n=alice,r=c", b"c=biws,r=other,p=AAAA"),
        (b"n,,n=alice,r=c", b"c=eSws,r=cserver-nonce,p=AAAA"),
        (b"n,,n=alice,r=c", b"c=biws,r=cserver-nonce,p=AAAA"),
        (b"n,,n=alice,r=c", b"c=biws,r=cserver-nonce,p=A"),
    ],
)
def test_scram_refuses_what_is_none(tokens: tuple[bytes, ...]) -> None:
    server = scram_server()
    for token in tokens[:-1]:
        server.answer(token)
    with pytest.raises(AuthenticationError):
        server.answer(tokens[-1])
    assert server.user == ""


@pytest.mark.parametrize("token", [b"", b"\0alice", b"\0alice\0", b"\0\0secret", b"bob\0alice\0secret", b"\0\xff\0x"])
def test_plain_refuses_what_is_none(token: bytes) -> None:
    server = PlainServer({"alice": "secret", "empty": ""})
    with pytest.raises(AuthenticationError):
        server.answer(token)
    assert server.user == ""


def test_plain_takes_the_own_name_as_the_one_to_act_for() -> None:
    server = PlainServer(PASSWORDS)
    server.answer(b"alice\0alice\0secret")
    assert server.user == "alice"


@pytest.mark.parametrize(
    ("wrong", "right"),
    [
        (b'nonce="M"', b'nonce="N"'),
        (b"nc=00000002", b"nc=00000001"),
        (b"qop=auth-int", b"qop=auth"),
        (b'realm="other"', b'realm="zk-sasl-md5"'),
        (b'digest-uri="zookeeper/other"', b'digest-uri="zookeeper/zk-sasl-md5"'),
        (b"nc=00000001,nc=00000001", b"nc=00000001"),
        (b'username="alice', b'username="alice"'),
    ],
)
def test_digest_checks_every_part_of_the_response(wrong: bytes, right: bytes) -> None:
    client, server = sides("DIGEST-MD5", "alice", "secret")
    response = client.answer(server.answer(client.answer(b"")))
    assert right in response
    with pytest.raises(AuthenticationError):
        server.answer(response.replace(right, wrong))
    assert server.user == ""
