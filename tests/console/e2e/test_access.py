"""Who may do what at the console, and what it refuses."""

from __future__ import annotations

import asyncio
import http.client
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest

from corral import sync
from corral.client import Acl
from corral.console.clusters import Place
from corral.console.words import ask_word
from corral.system.http.users import Role, make_user
from corral.testing import Broker, Server
from tests.support.certificates import HOSTS, authority, client_context, write_pem, write_trust
from tests.support.console.browser import browser_page, running_console
from tests.support.console.visitor import Visitor
from tests.support.zookeeper.path_proxy import proxy_below

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server() as server:
        with sync.connect(server.address) as zk:
            zk.create("/secret", b"the plan")
            zk.create("/closed", b"hidden", acl=[Acl("digest", "ada:x1", "cdrwa"), Acl("world", "anyone", "c")])
        yield server


@pytest.fixture(scope="module")
def url(server: Server) -> Iterator[str]:
    with running_console(Place("shop", server.address)) as url:
        yield url


@pytest.fixture(scope="module")
def guarded(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A console with users, whose viewers do not see contents."""
    users = tmp_path_factory.mktemp("console") / "users"
    users.write_text("".join(f"{make_user(role.name.lower(), role, 'correct').line}\n" for role in Role))
    with running_console(Place("shop", server.address), users=users, hides_contents=True) as url:
        yield url


def test_requests_of_other_sites_are_refused(url: str) -> None:
    visitor = Visitor(url)
    visitor.look()
    new = {"path": "/made", "text": ""}
    for headers in (
        {"Origin": "http://evil.example"},
        {"Sec_Fetch_Site": "cross-site"},
        {"Sec_Fetch_Site": "same-site"},
        {"X_Corral_Token": "guessed"},
        {"Host": "evil.example"},
    ):
        status, answer = visitor.ask("POST", "shop/znode", new, **headers)
        assert status == 403, headers
        assert "error" in answer
    assert visitor.ask("GET", "session", Host="evil.example")[0] == 403
    assert visitor.ask("POST", "shop/znode", new, Origin=f"http://{visitor.netloc}")[0] == 200
    # Behind a proxy that does not pass on its port, the browser's own word counts.
    new["path"] = "/made-too"
    behind = {"Origin": "http://127.0.0.1:8100"}
    status, answer = visitor.ask("POST", "shop/znode", new, **behind)
    assert status == 403
    assert "A proxy has to pass on Host" in answer["error"]
    assert visitor.ask("POST", "shop/znode", new, Sec_Fetch_Site="same-origin", **behind)[0] == 200


def test_roles_are_checked_by_the_console(guarded: str) -> None:
    nobody = Visitor(guarded)
    assert nobody.look()["clusters"] == []
    assert nobody.ask("GET", "shop/znode?path=/secret")[0] == 401
    assert nobody.log_in("viewer", "wrong") == 403
    found = {}
    for role in Role:
        visitor = Visitor(guarded)
        assert visitor.log_in(role.name.lower(), "correct") == 200
        name = f"/of-{role.name}"
        acl = {"path": "/secret", "version": -1, "acl": [{"scheme": "world", "id": "anyone", "permissions": "cdrwa"}]}
        found[role] = (
            visitor.ask("POST", "shop/znode", {"path": name, "text": ""})[0],
            visitor.ask("PUT", "shop/znode/acl", acl)[0],
            visitor.ask("POST", "shop/session/end", {"id": "0x1"})[0] == 403,
        )
    assert found == {Role.VIEWER: (403, 403, True), Role.OPERATOR: (200, 403, True), Role.ADMIN: (200, 200, False)}


def test_viewers_may_be_kept_from_contents(guarded: str) -> None:
    viewer, operator = Visitor(guarded), Visitor(guarded)
    viewer.log_in("viewer", "correct")
    operator.log_in("operator", "correct")
    for path in ("znode?path=/secret", "subtree/export?path=/secret", "search?text=plan&data=1"):
        assert "the plan" in str(operator.ask("GET", f"shop/{path}")[1]), path
        assert "the plan" not in str(viewer.ask("GET", f"shop/{path}")[1]), path


def test_acls_hold_for_the_console(url: str) -> None:
    visitor = Visitor(url)
    visitor.look()
    status, answer = visitor.ask("GET", "shop/znode?path=/closed")
    assert (status, answer["error"]) == (403, "The ACL of /closed does not let the console read it.")
    assert visitor.ask("PUT", "shop/znode", {"path": "/closed", "version": 0, "text": ""})[0] == 403


def test_what_cannot_be_answered_names_the_reason(url: str) -> None:
    visitor = Visitor(url)
    visitor.look()
    for path, status, words in (
        ("shop/znode?path=/none", 404, "no node"),
        ("shop/znode?path=none", 409, "does not start with /"),
        ("shop/znode", 400, "path is missing"),
        ("other/znode?path=/", 404, "no cluster 'other'"),
        ("shop/search?text=(&regex=1", 400, "not a regular expression"),
        ("shop/subtree/deletion?path=/zookeeper&plan=1", 400, "belongs to the service"),
    ):
        found, answer = visitor.ask("GET", path)
        assert (found, words in answer["error"]) == (status, True), answer
    status, answer = visitor.ask("GET", "shop/znode/history?path=/secret")
    assert "console.port" in answer["reason"]


def test_unreachable_cluster_harms_no_other(server: Server) -> None:
    with running_console(Place("gone", unknown=("127.0.0.1:1",)), Place("here", unknown=(server.address,))) as url:
        visitor = Visitor(url)
        assert [each["name"] for each in visitor.look()["clusters"]] == ["gone", "here"]
        status, answer = visitor.ask("GET", "gone/znode?path=/")
        assert status == 503
        assert "nothing answers at 127.0.0.1:1;" in answer["error"]
        assert visitor.ask("GET", "here/znode?path=/")[0] == 200


def test_https(server: Server, tmp_path: Path) -> None:
    issued = authority().issue("CN=console", HOSTS)
    certificate, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    certificate.write_bytes(issued.certificate_pem)
    key.write_bytes(issued.key_pem)
    with running_console(Place("shop", server.address), certificate=certificate, key=key) as url:
        assert url.startswith("https://localhost:")
        connection = http.client.HTTPSConnection(urlsplit(url).netloc, context=client_context(tmp_path))
        connection.request("GET", "/")
        assert b"<title>Corral</title>" in connection.getresponse().read()
        connection.close()


def test_service_with_tls(tmp_path: Path) -> None:
    store, trust = write_pem(tmp_path / "server.pem", "CN=server"), write_trust(tmp_path / "trust.pem")
    own = {"secureClientPort": "0", "ssl.keyStore.location": str(store), "ssl.clientAuth": "none"}
    settings = tmp_path / "client.properties"
    settings.write_text(f"zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={trust}\n")
    with Server(properties=own) as server:
        facts = asyncio.run(ask_word("127.0.0.1", server.port, "conf")).splitlines()
        (line,) = [each for each in facts if each.startswith("secureClientPort=")]
        place = Place("shop", unknown=(f"127.0.0.1:{line.partition('=')[2]}",), client_settings=settings)
        with running_console(place) as url:
            visitor = Visitor(url)
            visitor.look()
            assert visitor.ask("GET", "shop/znode?path=/")[0] == 200


@pytest.mark.slow
def test_behind_a_proxy_below_a_path(guarded: str) -> None:
    with proxy_below("/tools/corral/", guarded) as url, browser_page() as page:
        page.goto(url)
        login = page.get_by_role("dialog")
        login.get_by_label("Name").fill("operator")
        login.get_by_label("Password").fill("correct")
        login.get_by_role("button", name="Log in").click()
        page.get_by_role("link", name="Tree").click()
        page.get_by_role("treeitem", name="secret").click()
        page.get_by_text("the plan").wait_for()
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Data", exact=True).fill("another plan")
        page.get_by_role("button", name="Save").click()
        page.get_by_text("Saved.").wait_for()
        page.get_by_role("button", name="Log out").click()
        login.wait_for()


def test_access_rights_of_a_topic() -> None:
    rights = {"authorizer_class_name": "kafka.security.authorizer.AclAuthorizer", "super_users": "User:ANONYMOUS"}
    with Broker(**rights) as broker, running_console(Place("shop", brokers=broker.address)) as url:
        broker.create_topic("orders")
        visitor = Visitor(url)
        visitor.look()
        rule = {"principal": "alice", "operation": "Read", "permission": "Allow", "resource": "ord", "is_prefix": True}
        assert visitor.ask("POST", "shop/topic/rules/add", {**rule, "host": "*"})[0] == 200
        status, answer = visitor.ask("POST", "shop/topic/rules/add", {**rule, "host": "*", "operation": "Eat"})
        assert (status, "Read, Write" in answer["error"]) == (400, True)
        (found,) = visitor.ask("GET", "shop/topic/rules?name=orders")[1]["rules"]
        assert found == {**rule, "host": "*", "principal": "User:alice"}
        assert visitor.ask("GET", "shop/topic/rules?name=others")[1] == {"rules": []}
        assert visitor.ask("POST", "shop/topic/rules/delete", found)[0] == 200
        assert visitor.ask("GET", "shop/topic/rules?name=orders")[1] == {"rules": []}
