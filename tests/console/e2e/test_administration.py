"""The screens of SCRAM users, ACLs, quotas, broker configs, the schema registry and Kafka Connect."""

import logging

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource

from corral.console.clusters import Place
from corral.schemas.registry import register
from corral.system.http.users import Role, make_user
from corral.testing import Broker
from tests.support.console.browser import browser_page, running_console, wait_until_idle
from tests.support.console.visitor import Visitor
from tests.support.schema_registry import json_server, schema_registry
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

NAME = '<img src=x> "ä" & 🐎'
CHANGES = [
    ("POST", "shop/users", {"name": "eve", "mechanism": "SCRAM-SHA-256", "password": "open sesame"}),
    ("DELETE", "shop/users?name=eve", None),
    *(
        (
            "POST",
            f"shop/acls/{action}",
            {
                "principal": "User:eve",
                "type": "Group",
                "resource": "g",
                "host": "*",
                "operation": "Read",
                "permission": "Allow",
            },
        )
        for action in ("add", "delete")
    ),
    ("POST", "shop/quotas", {"entity": {"ip": None}, "limits": {"connection_creation_rate": None}}),
    ("POST", "shop/broker/configs?name=0", {"changes": {"log.retention.bytes": None}}),
]


@pytest.fixture(scope="module")
def broker():
    with Broker(
        authorizer_class_name="kafka.security.authorizer.AclAuthorizer", super_users="User:ANONYMOUS"
    ) as broker:
        yield broker


@pytest.fixture(scope="module")
def url(broker):
    with running_console(Place("shop", brokers=broker.address)) as url:
        yield url


@pytest.fixture(scope="module")
def page():
    with browser_page() as page:
        yield page


def save(page):
    page.get_by_role("button", name="Save").click()
    page.get_by_role("dialog").wait_for(state="detached")


def delete_row(page, what):
    wait_until_idle(page)
    assert page.locator("img[src=x]").count() == 0
    page.get_by_role("row").get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text(f"There are no {what}.").wait_for()


def test_users_and_their_acls(broker, url, page):
    page.goto(f"{url}#/shop/acls")
    page.get_by_role("button", name="New ACL").click()
    page.get_by_label("Principal").fill(NAME)
    page.get_by_label("Resource type").select_option("Cluster")
    page.get_by_label("Operation").select_option("AlterConfigs")
    save(page)
    page.get_by_role("link", name="Users").click()
    page.get_by_role("button", name="New user").click()
    page.get_by_label("Name").fill(NAME)
    page.locator("[type=password]").fill("secret")
    save(page)
    admin = AdminClient({"bootstrap.servers": broker.address})
    assert list(admin.describe_user_scram_credentials().result(60)) == [NAME]
    page.get_by_role("row").filter(has_text=NAME).get_by_role("link", name="Show").click()
    page.get_by_role("row").filter(has_text="AlterConfigs").filter(has_text="Cluster kafka-cluster").wait_for()
    wait_until_idle(page)
    assert page.get_by_label("Search ACLs").input_value() == f"User:{NAME}"
    delete_row(page, "ACLs")
    page.go_back()
    page.get_by_role("heading", name="SCRAM users").wait_for()
    delete_row(page, "users")


def test_quotas(url, page):
    page.goto(f"{url}#/shop/quotas")
    page.get_by_role("button", name="New quota").click()
    page.get_by_role("dialog").get_by_role("combobox").select_option("user,client-id")
    page.get_by_role("textbox", name="User").fill(NAME)
    page.get_by_role("button", name="Save").click()
    page.get_by_role("alert").filter(has_text="at least one limit").wait_for()
    page.get_by_label("producer_byte_rate").fill("2048")
    save(page)
    page.get_by_role("row").filter(has_text="2.0 KiB/s").get_by_role("button", name="Edit").click()
    page.get_by_label("producer_byte_rate").fill("")
    page.get_by_label("request_percentage").fill("12.5")
    save(page)
    expected = {"entity": {"client-id": None, "user": NAME}, "limits": {"request_percentage": 12.5}}
    assert Visitor(url).ask("GET", "shop/quotas")[1] == {"quotas": [expected]}
    delete_row(page, "quotas")


@pytest.mark.parametrize(("scope", "source"), [("", "dynamic, one broker"), ("all", "dynamic, all brokers")])
def test_broker_configs(broker, url, page, scope, source):
    def apply():
        page.get_by_role("button", name="Preview").click()
        page.get_by_role("dialog").get_by_role("button", name="Change").click()

    page.goto(f"{url}#/shop/brokers")
    page.get_by_role("link", name="Configs").click()
    page.get_by_label("Search settings").fill("log.retention.bytes")
    page.get_by_label("Scope of changes").select_option(scope)
    page.get_by_role("textbox", name="log.retention.bytes", exact=True).fill("123456789")
    apply()
    page.get_by_text(source).wait_for()
    admin = AdminClient({"bootstrap.servers": broker.address})
    (configs,) = admin.describe_configs([ConfigResource("broker", "0")]).values()
    assert configs.result(60)["log.retention.bytes"].value == "123456789"
    page.get_by_role("button", name="Back to the default").click()
    apply()
    page.get_by_text(source).wait_for(state="detached")


def test_only_a_logged_in_admin_with_the_token_changes_something(broker, tmp_path, page, caplog):
    users = tmp_path / "users"
    users.write_text("".join(f"{make_user(role.name.lower(), role, 'correct').line}\n" for role in Role))
    with running_console(Place("shop", brokers=broker.address), users=users) as url, caplog.at_level(logging.INFO):
        visitor = Visitor(url)
        for screen in ("users", "acls", "quotas", "broker/configs?name=0", "metrics?source=groups"):
            assert visitor.ask("GET", f"shop/{screen}")[0] == 401
        for name, status in (("viewer", 403), ("operator", 403), ("admin", 200)):
            assert visitor.log_in(name, "correct") == 200
            assert [visitor.ask(*change)[0] for change in CHANGES] == [status] * len(CHANGES)
        assert {visitor.ask(*change, X_Corral_Token="wrong")[0] for change in CHANGES} == {403}
        assert {visitor.ask(*change, Origin="http://other.example")[0] for change in CHANGES} == {403}
        page.goto(f"{url}#/shop/users")
        page.get_by_label("Name").fill("operator")
        page.get_by_label("Password").fill("correct")
        page.keyboard.press("Enter")
        page.get_by_label("Search users").wait_for()
        wait_until_idle(page)
        assert page.get_by_role("button", name="New user").count() == 0
    assert "admin adds the ACL 'Allow User:eve from * to Read Group g'" in caplog.text
    assert "open sesame" not in caplog.text


def test_subjects_and_their_versions(broker, page):
    with schema_registry() as registry:
        places = [
            Place("shop", brokers=broker.address, registry=registry),
            Place("login", brokers=broker.address, registry=registry.replace("//", "//ada:secret@")),
        ]
        with running_console(*places) as url:
            page.goto(f"{url}#/shop/schemas")
            page.get_by_text("There are no subjects.").wait_for()
            for field in ("old", NAME):
                text = f"import 'a/b.proto'; option go_package = '{field}';"
                register(registry, NAME, "Protobuf", text, {"a/b.proto": "message B {}"})
            page.reload()
            row = page.get_by_role("row").filter(has_text=NAME)
            for text in ("PROTOBUF", "v2"):
                row.get_by_role("cell", name=text, exact=True).wait_for()
            page.get_by_role("link", name=NAME).click()
            page.locator(".difference .added").filter(has_text="<img src=x>").wait_for()
            wait_until_idle(page)
            assert page.locator("img[src=x]").count() == 0
            page.get_by_label("Version").select_option("1")
            page.locator(".code").get_by_text('"old"').wait_for()
            page.get_by_role("link", name="a/b.proto").click()
            page.get_by_text("message B {}").wait_for()
            visitor = Visitor(url)
            paths = ("shop/subject?name=absent", "login/subjects")
            assert [visitor.ask("GET", path)[0] for path in paths] == [404, 403]


def test_connectors(broker, page, tmp_path):
    """The responses have the form of Kafka 3.9's."""
    task = {"id": 0, "state": "FAILED", "worker_id": "w:8083", "trace": f"DataException: {NAME}"}
    status = {"name": NAME, "connector": {"state": "RUNNING", "worker_id": "w:8083"}, "tasks": [task], "type": "sink"}
    responses = {
        "connectors?expand=status": {NAME: {"status": status}},
        "status": status,
        "config": {"connection.password": "hunter2", "connection.url": "jdbc:mysql://db/shop?password=hunter2"},
    }
    changes = []

    def respond(method, parts, _):
        if method != "GET":
            changes.append((method, *parts[1:]))
        return responses.get(parts[-1], {})

    users = tmp_path / "users"
    users.write_text(f"{make_user('eve', Role.VIEWER, 'correct').line}\n")
    with json_server(respond) as worker:
        place = Place("shop", brokers=broker.address, kafka_connect=worker)
        with running_console(place, users=users, hides_contents=True) as url:
            viewer = Visitor(url)
            viewer.log_in("eve", "correct")
            shown = viewer.ask("GET", "shop/connector?name=a")[1]
            assert (shown["tasks"][0]["trace"], "config" in shown) == ("", False)
            assert viewer.ask("POST", "shop/connector", {"name": "a", "action": "pause"})[0] == 403
        with running_console(place) as url:
            page.goto(f"{url}#/shop/connect")
            page.get_by_role("row").filter(has_text="1 failed").get_by_role("link", name=NAME).click()
            page.get_by_text(task["trace"]).wait_for()
            page.get_by_text("connection.password").wait_for()
            wait_until_idle(page)
            assert ("hunter2" in page.content(), page.locator("img[src=x]").count()) == (False, 0)
            page.get_by_role("button", name="Restart what has failed").click()
            page.get_by_role("button", name="Pause").click()
            expected = {("POST", NAME, "restart?includeTasks=true&onlyFailed=true"), ("PUT", NAME, "pause")}
            wait_until(lambda: set(changes) == expected)
            responses["config"] = []
            shown = Visitor(url).ask("GET", "shop/connector?name=a")[1]
            assert (shown["state"], "config" in shown) == ("RUNNING", False)
            responses["connectors?expand=status"] = {"version": "another service"}
            assert Visitor(url).ask("GET", "shop/connectors")[0] == 502
    assert Place("shop", kafka_connect="http://ada:secret@worker").has_credentials
