"""The buttons that drain a broker and balance the cluster."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.console.clusters import Place
from corral.testing import Cluster
from tests.support.console.browser import browser_page, running_console
from tests.support.waiting import PATIENT_BROKERS, wait_until

pytestmark = pytest.mark.slow


def test_a_drain_is_stopped_continued_and_undone():
    with (
        Cluster(brokers=2, properties=PATIENT_BROKERS) as cluster,
        running_console(Place("shop", brokers=cluster.address)) as url,
    ):
        cluster.create_topic("orders", partitions=4, replication_factor=1)
        for partition in "0123":
            line = ["topic", "produce", "orders", "--partition", partition, "-b", cluster.address]
            assert CliRunner().invoke(corral, line, input=f"{'x' * 900_000}\n" * 12).exit_code == 0

        def config(*words):
            line = ["config", *words, "--broker", "2", "-b", cluster.address]
            # Playwright runs an event loop in this thread.
            with ThreadPoolExecutor() as pool:
                return pool.submit(CliRunner().invoke, corral, line).result().stdout

        config("alter", "--set", "leader.replication.throttled.rate=1234")
        wait_until(lambda: "1234" in config("describe"))
        with browser_page() as page:

            def begin(button, action, rate):
                page.get_by_role("button", name=button).click()
                page.get_by_text("To copy: 2 replicas with 2").wait_for()
                if rate is not None:
                    page.get_by_label("Throttle").fill(rate)
                page.get_by_label("Moves per broker").fill("1")
                page.get_by_role("button", name=action, exact=True).click()
                page.get_by_role("dialog").wait_for(state="detached")

            page.goto(f"{url}#/shop/brokers")
            begin("Drain broker 2", "Drain", None)
            assert re.search(r"leader.replication.throttled.rate\W+1234\b", config("describe"))
            page.get_by_text("left to copy").wait_for()
            page.reload()
            page.get_by_text("Moving 2 partitions").wait_for()
            page.get_by_text("cordoned").wait_for()
            page.get_by_role("button", name="Stop moving").click()
            page.get_by_role("button", name="Stop", exact=True).click()
            page.get_by_text("left to copy").wait_for(state="detached")
            begin("Drain broker 2", "Drain", "")
            page.get_by_text("drained", exact=True).wait_for()
            page.get_by_role("button", name="Use again").click()
            page.get_by_text("drained", exact=True).wait_for(state="detached")
            begin("Balance…", "Balance", "50")
        # The second move begins without the page.
        wait_until(lambda: sorted(cluster.leader("orders", number) for number in range(4)) == [1, 1, 2, 2])
