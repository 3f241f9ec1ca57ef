"""Users' data through export, "Send again" and the editors, and searches in the URL, in a real browser."""

import io
import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fastavro
import pytest
from confluent_kafka import Producer

from corral import sync
from corral.console.clusters import Place
from corral.kafka.admin.single_records import produce_record
from corral.kafka.client.blocking import run_blocking
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.properties import ClientProperties
from corral.kafka.client.reading.walking import fetch_record
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.records.batch import Record
from corral.schemas.registry import register
from corral.testing import Broker, Server
from tests.support.console.browser import browser_page, running_console, wait_until_idle
from tests.support.schema_registry import schema_registry

pytestmark = pytest.mark.slow

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [{"name": "id", "type": "long"}, {"name": "name", "type": "string"}],
}


@pytest.fixture(scope="module")
def broker():
    with Broker() as broker:
        yield broker


@pytest.fixture(scope="module")
def server():
    with Server() as server:
        yield server


@pytest.fixture(scope="module")
def url(broker, server):
    with schema_registry() as registry:
        register(registry, "avro-value", "Avro", json.dumps(ORDER))
        with running_console(Place("shop", server.address, broker.address, registry=registry)) as url:
            yield f"{url}#/shop"


@pytest.fixture(scope="module")
def browser():
    with browser_page() as page:
        yield page


@pytest.fixture
def page(browser):
    browser.goto("about:blank")
    return browser


def produce(broker, topic, *records):
    producer = Producer({"bootstrap.servers": broker.address})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(60) == 0


def request(broker, operation, *arguments):
    """The browser's event loop occupies this thread."""
    client = KafkaClient(ClientProperties(bootstrap_servers=broker.address))
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(run_blocking, client, lambda client: operation(client, *arguments)).result()


def send_again(page, url, topic):
    page.goto(f"{url}/topics/{topic}%2Fmessages?order=oldest")
    page.locator(".grid-row").first.click()
    page.get_by_role("button", name="Send again").click()
    return page.get_by_role("dialog")


def replace_in(editor, old, new):
    editor.fill(editor.input_value().replace(old, new))


def test_an_export_is_in_log_order_whatever_the_page_and_the_timestamps_say(broker, url, page):
    states = [("new", 5000), ("paid", 9000), ("packed\r\n", 1000), ("shipped", 3000)]
    now_ms = 1_790_000_000_000
    records = [{"key": "k", "value": state, "timestamp": now_ms + ms} for state, ms in states]
    produce(broker, "states", *records, *({"value": str(number)} for number in range(150)))
    page.goto(f"{url}/topics/states%2Fmessages")
    page.get_by_role("status").filter(has_text="100 messages").wait_for()
    with page.expect_download() as download:
        page.get_by_role("button", name="Export").click()
    broker.create_topic("copy")
    lines = Path(download.value.path()).read_bytes()
    command = [sys.executable, "-m", "corral", "topic", "produce", "-b", broker.address, "copy", "--json"]
    subprocess.run(command, input=lines, check=True, timeout=120)
    original, copy = ([(r.key, r.value) for r in broker.records(topic)] for topic in ("states", "copy"))
    assert (len(copy), copy) == (154, original)


def test_send_again_changes_only_what_was_edited(broker, url, page):
    value = b'{"price":19.90,\r\n"big":12345678901234567.89,\n"name":"Ada"}\r\n'
    headers = [("raw\0\udcff", b"\xff\0"), ("lines", b"a\nb"), ("none", None), ("trace", b"1")]
    broker.create_topic("json")
    record = Record(0, time.time_ns() // 1_000_000, b"a\r\nb", value, headers)
    request(broker, produce_record, TopicPartition("json", 0), record)
    dialog = send_again(page, url, "json")
    replace_in(dialog.get_by_label("Value"), "Ada", "Bo")
    replace_in(dialog.get_by_label("Headers"), "trace=1", "trace=2")
    dialog.get_by_role("button", name="Write").click()
    page.get_by_text("Written to partition 0 at offset 1").wait_for()
    again = request(broker, fetch_record, TopicPartition("json", 0), 1)
    assert (again.key, again.value) == (b"a\r\nb", value.replace(b"Ada", b"Bo"))
    assert list(again.headers) == [*headers[:3], ("trace", b"2")]


def test_avro_is_encoded_with_its_schema_or_refused(broker, url, page):
    def avro(name):
        data = io.BytesIO()
        fastavro.schemaless_writer(data, ORDER, {"id": 2**62 + 1, "name": name})
        return b"\0\0\0\0\1" + data.getvalue()

    produce(broker, "avro", {"value": avro("Ada")})
    dialog = send_again(page, url, "avro")
    replace_in(dialog.get_by_label("Value"), '"name": "Ada"', '"nmae": "Bo"')
    dialog.get_by_role("button", name="Write").click()
    page.get_by_role("alert").filter(has_text="Nothing was written").wait_for()
    replace_in(dialog.get_by_label("Value"), "nmae", "name")
    dialog.get_by_role("button", name="Write").click()
    page.get_by_text("Written as Avro to partition 0 at offset 1").wait_for()
    page.get_by_role("button", name="Write a message").click()
    dialog.get_by_label("Value").fill(json.dumps({"id": 2**62 + 1, "name": "Cy"}))
    dialog.get_by_role("button", name="Write").click()
    page.get_by_text("Written as Avro to partition 0 at offset 2").wait_for()
    assert [record.value for record in broker.records("avro")] == [avro("Ada"), avro("Bo"), avro("Cy")]


@pytest.mark.parametrize(
    ("before", "old", "new", "after"),
    [
        (b"a=1\r\nb=2\r\n", "", "", b"a=1\r\nb=2\r\n"),
        (b"a=1\r\nb=2\r\n", "b=2", "b=3\nc=4", b"a=1\r\nb=3\r\nc=4\r\n"),
        (b"\xef\xbb\xbfx\r\na\nb\rc\r\nx\n", "x", "y\nz", b"\xef\xbb\xbfy\r\nz\na\nb\rc\r\ny\nz\n"),
    ],
)
def test_the_znode_editor_keeps_line_ends(server, url, page, before, old, new, after):
    with sync.connect(server.address) as zk:
        path = str(zk.create("/file-", before, sequential=True))
        page.goto(f"{url}/tree/%2F{path[1:]}")
        page.get_by_role("button", name="Edit").click()
        replace_in(page.get_by_label("Data", exact=True), old, new)
        page.get_by_role("button", name="Save").click()
        page.get_by_text("Saved.").wait_for()
        assert zk.get(path).data == after


def test_a_search_can_be_shared(broker, server, url, page):
    def open_shared():
        shared = page.url
        page.goto("about:blank")
        page.goto(shared)

    produce(broker, "logs", *({"value": json.dumps({"n": number, "text": "a&b?/#"})} for number in range(9)))
    page.goto(f"{url}/topics/logs%2Fmessages")
    page.get_by_label("Value", exact=True).fill("a&b?/#")
    page.get_by_label("Condition").fill("n > 2 && n < 6")
    page.get_by_text("Time, offsets and formats").click()
    page.get_by_label("From", exact=True).fill("2020-01-02T03:04:05")
    page.get_by_label("Order").select_option("oldest")
    page.get_by_role("status").filter(has_text="3 messages").wait_for()
    open_shared()
    page.get_by_role("status").filter(has_text="3 messages").wait_for()
    wait_until_idle(page)
    assert '"n": 3' in page.locator(".grid-row").first.inner_text()
    assert page.get_by_label("Value", exact=True).input_value() == "a&b?/#"
    assert page.get_by_label("From", exact=True).input_value() == "2020-01-02T03:04:05"

    with sync.connect(server.address) as zk:
        zk.create("/haystack", b"a needle")
    page.get_by_role("link", name="Znode tree").click()
    page.get_by_role("button", name="Search…").click()
    page.get_by_role("searchbox").fill("needle")
    page.keyboard.press("Enter")
    page.get_by_role("dialog").get_by_role("link", name="/haystack").wait_for()
    open_shared()
    page.get_by_role("dialog").get_by_role("link", name="/haystack").wait_for()
