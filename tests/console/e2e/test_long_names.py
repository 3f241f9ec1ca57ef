"""Names as long as those of real clusters fit the window, and can be told apart."""

import pytest
from confluent_kafka import Consumer, TopicPartition

from corral.console.clusters import Place
from corral.schemas.registry import register
from corral.testing import Broker, SchemaRegistry, Server
from tests.support.console.browser import browser_page, running_console, wait_until_idle

pytestmark = pytest.mark.slow

PREFIX = "prod.eu-central-1.payments.settlement-service.reconciliation-events."
TOPICS = [f"{PREFIX}{ending}.v1" for ending in ("accepted", "rejected")]
GROUP = f"{PREFIX}ledger-projection"
HOST = "shop-kafka-0.shop-kafka-headless.payments-production.svc.cluster.local"
SCREENS = ("overview", "brokers", "topics", f"topics/{TOPICS[0]}", f"topics/{TOPICS[0]}%2Fgroups", "groups")
SCREENS += (f"groups/{GROUP}", "schemas", f"schemas/{TOPICS[0]}-value", "health")
TOO_WIDE = """[document.documentElement, ...document.querySelectorAll(".panel")]
    .filter((each) => each.scrollWidth > each.clientWidth + 1).map((each) => each.innerText.slice(0, 200))"""
SHOWS_ITS_END = """(name) => {
    const text = document.createTreeWalker(name, NodeFilter.SHOW_TEXT).lastChild(), end = new Range();
    end.setStart(text, text.length - "accepted.v1".length);
    end.setEnd(text, text.length);
    const [box, cell] = [end.getBoundingClientRect(), name.closest("[role=gridcell]").getBoundingClientRect()];
    return box.left >= text.parentElement.getBoundingClientRect().left && box.right <= cell.right + 1;
}"""


def with_long_host(route):
    response = route.fetch()
    route.fulfill(response=response, body=response.text().replace("127.0.0.1", HOST))


def check_screen(page, url, screen):
    page.goto(f"{url}#/shop/{screen}")
    wait_until_idle(page)
    assert page.evaluate(TOO_WIDE) == [], screen
    if screen == "topics":
        assert all(page.get_by_title(topic, exact=True).evaluate(SHOWS_ITS_END) for topic in TOPICS)
    if screen == "overview":
        link = page.get_by_role("link", name="Broker 0")
        assert link.evaluate("(link) => link.clientWidth > 0 && link.scrollWidth <= link.clientWidth")


def test_no_name_leaves_its_place():
    with Server() as server, Broker() as broker, SchemaRegistry(broker.address) as registry:
        for topic in TOPICS:
            broker.create_topic(topic)
            register(registry.url, f"{topic}-value", "Avro", '"string"')
        consumer = Consumer({"bootstrap.servers": broker.address, "group.id": GROUP})
        consumer.commit(offsets=[TopicPartition(topic, 0, 0) for topic in TOPICS], asynchronous=False)
        consumer.close()
        place = Place("shop", brokers=broker.address, registry=registry.url, coordination=server.address)
        with running_console(place) as url, browser_page() as page:
            page.route(lambda address: address.endswith(("/brokers", "part=topics")), with_long_host)
            for width in (1280, 390):
                page.set_viewport_size({"width": width, "height": 800})
                for screen in SCREENS:
                    check_screen(page, url, screen)
            page.unroute_all(behavior="ignoreErrors")
