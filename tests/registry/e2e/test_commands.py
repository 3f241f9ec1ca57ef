"""``corral schema``, and how commands reach a registry."""

import json

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.schemas.kinds import RegistryUnreachableError, SchemaError
from corral.schemas.registry import check_registry, list_subjects, register
from corral.schemas.registry_access import has_credentials
from corral.system.http.users import Role, make_user
from corral.system.settings.redaction import redact_url
from corral.testing import SchemaRegistry
from corral.testing.ports import hold_free_port
from tests.support.certificates import HOSTS, authority, stranger, write_pem, write_trust


def schema(*words, status=0):
    result = CliRunner().invoke(corral, ["schema", *map(str, words)], catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


@pytest.fixture
def url(schema_registry, monkeypatch, tmp_path):
    monkeypatch.setenv("CORRAL_SCHEMA_REGISTRY", schema_registry)
    monkeypatch.chdir(tmp_path)
    return schema_registry


@pytest.mark.slow
def test_changed_imports_are_checked_and_not_registered(url, tmp_path):
    def write(name, body, *imports):
        lines = ['syntax = "proto3";', *(f'import "{each}.proto";' for each in imports), body]
        (tmp_path / f"{name}.proto").write_text("\n".join(lines))

    write("money", "message Money { int64 cents = 1; }")
    write("line", "message Line { Money price = 1; }", "money")
    write("invoice", "message Invoice { Line line = 1; }", "line")
    schema("register", "s", "invoice.proto")
    write("money", "message Money { int64 cents = 1; string unit = 2; } message Rate {}")
    write("tax", "message Tax { Rate rate = 1; }", "money")
    write("invoice", "message Invoice { Line line = 1; Tax tax = 2; }", "line", "tax")
    lines = schema("check", "s", "invoice.proto").splitlines()
    assert [line.partition(":")[0] for line in lines] == [
        *(f"the import {name}.proto" for name in ("money", "line", "tax")),
        "s",
    ]
    write("invoice", "message Invoice { string line = 1; }", "line")
    assert "s: not compatible\n  BACKWARD" in schema("check", "s", "invoice.proto", status=1)
    schema("config", "s", "--level", "none")
    write("line", "message Line { int32 price = 1; }", "money")
    assert "  the import line.proto: BACKWARD" in schema("check", "s", "invoice.proto", status=1)
    write("money", "message Money {")
    assert "the import money.proto" in schema("check", "s", "invoice.proto", status=1)
    assert list_subjects(url) == ["line.proto", "money.proto", "s"]
    assert json.loads(schema("list", "money.proto", "--json"))["version"] == 1


def test_levels_modes_and_normalizing(url, tmp_path, monkeypatch):
    def row(*words):
        return list(json.loads(schema(*words, "--json")).values())

    assert row("config", "a/b") == ["BACKWARD", "STRICT", False, "global"]
    assert row("config", "--level", "full") == ["FULL", "STRICT", False, "global"]
    assert row("config", "a/b", "--normalize", "--policy", "lenient") == ["FULL", "LENIENT", True, "subject"]
    assert row("config", "a/b", "--reset") == row("config", "a/b", "--reset") == ["FULL", "STRICT", False, "global"]
    assert "SUBJECT is empty" in schema("config", "", "--level", "NONE", status=2)
    for text in ('{"type": "string", "title": "t"}', '{"title": "t", "type": "string"}'):
        (tmp_path / "s.json").write_text(text)
        assert schema("register", "s", "s.json", "--normalize") == "s: id 1\n"
    assert row("mode", "s", "--set", "readonly") == ["READONLY", "subject"]
    assert "read-only" in schema("config", "s", "--level", "NONE", status=1)
    assert row("mode", "s", "--reset") == ["READWRITE", "global"]
    assert "existing subjects" in schema("mode", "--set", "IMPORT", status=1)
    schema("delete", "s")
    monkeypatch.setattr("corral.cli.confirmation.is_interactive", lambda: True)
    assert "s: its soft-deleted versions would be" in schema("mode", "--set", "IMPORT", status=1)
    assert row("mode", "--set", "IMPORT", "--force") == ["IMPORT", "global"]
    assert "string" in schema("show", "--id", 1)


def test_requests_go_to_an_instance_that_works(kafka):
    with hold_free_port("127.0.0.1") as port, SchemaRegistry(kafka) as first, SchemaRegistry(kafka) as second:
        address = check_registry(f"http://ada:hu,sh@127.0.0.1:{port}/, {first.url},{second.url}/")
        assert register(address, "a", "Avro", '"int"').id == 1
        first.stop()
        assert list_subjects(address) == ["a"]
        second.stop()
        with pytest.raises(RegistryUnreachableError) as caught:
            list_subjects(address)
    assert str(caught.value).count("does not answer") == 3
    assert "hu,sh" not in str(caught.value) + redact_url("http://a/path,http://ada:hu,sh@b")


@pytest.mark.slow
def test_a_private_ca_a_client_certificate_and_their_renewal(kafka, tmp_path):
    (tmp_path / "users").write_text(make_user("ada", Role.ADMIN, "p:w").line)
    (server := tmp_path / "server.properties").write_text(f"""
        listeners=https://127.0.0.1:0
        ssl.keystore.location={write_pem(tmp_path / "server.pem", "CN=registry")}
        ssl.truststore.location={write_trust(tmp_path / "clients.pem")}
        ssl.client.authentication=REQUIRED
        registry.users={tmp_path / "users"}
    """)
    trust, own = write_trust(tmp_path / "ca.pem"), write_pem(tmp_path / "own.pem", "CN=ada")
    with SchemaRegistry(kafka, properties=server) as registry:
        (java := tmp_path / "java.properties").write_text(f"""
            ssl.truststore.location=for-the-brokers.jks
            schema.registry.url={registry.url}
            schema.registry.ssl.truststore.location={trust}
            schema.registry.ssl.keystore.location={own}
            basic.auth.credentials.source=USER_INFO
            basic.auth.user.info=ada:p:w
        """)
        lines = f"url={registry.url}\nbasic.auth.user.info=ada:p:w\nssl.ca.location={trust}\n"
        (python := tmp_path / "python.properties").write_text(lines)
        assert "schema.registry.ssl." in schema("list", "-r", registry.url, status=1)
        schema("list", "-r", python, status=1)
        python.write_text(f"{lines}ssl.certificate.location={own}\nssl.key.location={own}")
        for file in (java, python):
            assert schema("list", "-r", file) == "SUBJECT\n"
            assert has_credentials(str(file))
        write_pem(tmp_path / "server.pem", "CN=registry", stranger())
        write_trust(tmp_path / "clients.pem", stranger())
        assert "CERTIFICATE_VERIFY_FAILED" in schema("list", "-r", java, status=1)
        write_trust(trust, stranger())
        schema("list", "-r", java, status=1)
        write_pem(own, "CN=ada", stranger())
        assert list_subjects(str(java)) == list_subjects(str(python)) == []


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ("ssl.ca.location=ca.pem", "url is missing"),
        ("url=https://127.0.0.1:1,http://127.0.0.1:2\nssl.ca.location=ca.pem", "would have no effect"),
        ("url=https://127.0.0.1:1\nssl.ca.location=absent.pem", "absent.pem"),
        ("url=https://127.0.0.1:1\nssl.ca.locaton=ca.pem", "not supported"),
        ("schema.registry.url=https://127.0.0.1:1\nbearer.auth.token=hush", "not supported"),
        ("url=https://127.0.0.1:1\nbasic.auth.user.info=hush", "USER:PASSWORD"),
    ],
)
def test_a_client_setting_takes_effect_or_is_refused(lines, reason, tmp_path):
    (tmp_path / "client").write_text(lines)
    with pytest.raises(SchemaError, match=reason) as caught:
        check_registry("client", tmp_path)
    assert "hush" not in str(caught.value)


def test_pem_files_are_renewed_once_both_are_new(kafka, tmp_path):
    old, new = (signer.issue("CN=registry", HOSTS) for signer in (authority(), stranger()))
    (certificate := tmp_path / "certificate").write_bytes(old.certificate_pem)
    (key := tmp_path / "key").write_bytes(old.key_pem)
    (server := tmp_path / "server").write_text(f"registry.certificate={certificate}\nregistry.key={key}")
    with SchemaRegistry(kafka, properties=server) as registry:
        (client := tmp_path / "client").write_text(f"url={registry.url}\nssl.ca.location={tmp_path / 'ca.pem'}")
        for file, content, signer in ((certificate, new.certificate_pem, authority()), (key, new.key_pem, stranger())):
            file.write_bytes(content)
            write_trust(tmp_path / "ca.pem", signer)
            assert list_subjects(str(client)) == []
