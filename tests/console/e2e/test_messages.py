"""The console's view of messages, used by a person with a browser."""

from __future__ import annotations

import json
import struct
import time
from typing import TYPE_CHECKING, Final

import pytest
from confluent_kafka import Producer

from corral.console.clusters import Place
from corral.system.http.users import Role, make_user
from corral.testing import Broker
from tests.support.console.browser import new_page, running_browser, running_console, wait_until_idle

if TYPE_CHECKING:
    import re
    from collections.abc import Iterator
    from pathlib import Path

    from playwright.sync_api import Browser, Locator, Page

pytestmark = pytest.mark.slow

MARKUP: Final = '<img src=x onerror=alert(1)> "it\'s" &amp; مرحبا 🐎'


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker() as broker:
        broker.create_topic("orders", 3)
        producer = Producer({"bootstrap.servers": broker.address, "compression.type": "zstd"})
        start_ms = time.time_ns() // 1_000_000 - 3_600_000
        for number in range(900):
            value = json.dumps({"number": number, "city": "Oslo" if number % 100 == 7 else "Bergen"})
            headers = {"trace": f"t{number}"}
            producer.produce("orders", value, f"k{number}", number % 3, timestamp=start_ms + number, headers=headers)
        producer.produce("odd", MARKUP, MARKUP, headers={MARKUP: MARKUP})
        producer.produce("odd", struct.pack(">q", -5), None)
        assert producer.flush(30) == 0
        yield broker


@pytest.fixture(scope="module")
def url(broker: Broker) -> Iterator[str]:
    with running_console(Place("shop", brokers=broker.address)) as url:
        yield url


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with running_browser() as browser:
        yield browser


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    with new_page(browser) as page:
        yield page


def message(page: Page, text: str | re.Pattern[str]) -> Locator:
    return page.locator(".grid-row").filter(has_text=text)


def test_the_newest_come_first_and_filters_find_the_rest(url: str, page: Page) -> None:
    page.goto(f"{url}#/shop/topics/orders%2Fmessages")
    page.get_by_role("status").filter(has_text="100 messages").wait_for()
    first = page.locator(".grid-row").first
    first.filter(has_text="899").wait_for()
    page.get_by_role("button", name="More").click()
    page.get_by_role("status").filter(has_text="200 messages").wait_for()

    page.get_by_label("Condition").fill('city == "Oslo" and value.number < 500')
    page.keyboard.press("Enter")
    page.get_by_role("status").filter(has_text="5 messages").wait_for()
    first.filter(has_text="k407").wait_for()
    page.get_by_label("Order").select_option("oldest")
    message(page, "k7").wait_for()
    page.get_by_label("Key", exact=True).fill("/^k[12]07$/")
    page.keyboard.press("Enter")
    page.get_by_role("status").filter(has_text="2 messages").wait_for()
    page.get_by_label("Header").fill("trace=t107")
    page.keyboard.press("Enter")
    page.get_by_role("status").filter(has_text="1 message,").wait_for()
    page.get_by_label("Condition").fill("value.number >")
    page.keyboard.press("Enter")
    page.get_by_role("alert").filter(has_text="needs a value").wait_for()


def test_text_stays_text_and_can_be_sent_again(broker: Broker, url: str, page: Page) -> None:
    page.on("dialog", lambda dialog: pytest.fail(f"a script of the message has run: {dialog.message}"))
    page.goto(f"{url}#/shop/topics/odd%2Fmessages")
    message(page, MARKUP).first.click()
    dialog = page.get_by_role("dialog")
    dialog.locator("pre").filter(has_text=MARKUP).first.wait_for()
    wait_until_idle(page)
    assert page.locator("img[src=x]").count() == 0
    dialog.get_by_role("button", name="Send again").click()
    dialog.get_by_role("button", name="Write").click()
    page.get_by_role("status").filter(has_text="Written to partition 0 at offset 2").wait_for()
    first, number, again = broker.records("odd")
    assert (again.key, again.value, again.headers) == (first.key, first.value, first.headers)
    assert number.value == struct.pack(">q", -5)

    page.get_by_text("Time, offsets and formats").click()
    page.get_by_label("Values are").select_option("number")
    message(page, "-5").wait_for()


def test_new_messages_appear_live(url: str, page: Page) -> None:
    page.goto(f"{url}#/shop/topics/live%2Fmessages")
    page.get_by_role("alert").filter(has_text="live").or_(page.locator(".failed")).first.wait_for()
    page.evaluate(
        """async () => {
          const {token} = await (await fetch("api/session")).json();
          const headers = {"X-Corral-Token": token};
          await fetch("api/shop/topics", {method: "POST", headers, body: JSON.stringify({name: "live"})});
        }"""
    )
    page.reload()
    page.get_by_label("Order").select_option("live")
    page.get_by_role("status").filter(has_text="since the start").wait_for()
    page.get_by_role("button", name="Write a message").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Value").fill("just now")
    dialog.get_by_label("Headers").fill("from=console")
    dialog.get_by_role("button", name="Write").click()
    message(page, "just now").click()
    dialog.get_by_text("console").wait_for()


def test_internal_topics_and_schemas_are_readable(url: str, page: Page) -> None:
    page.goto(f"{url}#/shop/topics/orders%2Fmessages")
    page.get_by_text("Time, offsets and formats").click()
    page.get_by_label("Keys are").select_option("schema")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Schema", exact=True).fill("nonsense")
    dialog.get_by_role("button", name="Use").click()
    page.get_by_role("alert").filter(has_text="not a schema of Avro").wait_for()
    # The keys begin with a k, which is the number -54 for Avro.
    dialog.get_by_label("Schema", exact=True).fill('{"type": "fixed", "name": "Key", "size": 4}')
    dialog.get_by_role("button", name="Use").click()
    message(page, "k899").wait_for()


def test_viewers_may_be_kept_from_contents(broker: Broker, page: Page, tmp_path: Path) -> None:
    users = tmp_path / "users"
    users.write_text(f"{make_user('eve', Role.VIEWER, 'secret').line}\n")
    with running_console(Place("shop", brokers=broker.address), users=users, hides_contents=True) as url:
        page.goto(f"{url}#/shop/topics/orders%2Fmessages")
        page.get_by_label("Name").fill("eve")
        page.get_by_label("Password").fill("secret")
        page.get_by_role("button", name="Log in").last.click()
        message(page, "hidden").first.click()
        page.get_by_role("dialog").get_by_text("hidden").first.wait_for()
        page.keyboard.press("Escape")
        assert "k899" not in page.content()
        page.get_by_label("Value", exact=True).fill("Oslo")
        page.keyboard.press("Enter")
        page.get_by_role("alert").filter(has_text="cannot search").wait_for()
