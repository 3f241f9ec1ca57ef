"""The console shows the last result of ``corral cluster verify``."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from corral.console.clusters import Place
from corral.system.verify_results import results_directory, save_result
from corral.testing import Broker, Server
from tests.support.cli.recommendations import follow, message_of
from tests.support.console.browser import new_page, running_browser, running_console

pytestmark = pytest.mark.slow


def verify(*options: str) -> dict:
    # The browser's driver has an event loop on this thread.
    with ThreadPoolExecutor() as pool:
        command = message_of("console/static/views/verification.js", "cluster verify")
        return json.loads(pool.submit(follow, command, "cluster verify", add=" ".join(["--json", *options])).result())


def test_each_cluster_has_its_own_last_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with (
        Broker() as broker,
        Server() as server,
        running_console(Place("shop", brokers=broker.address), Place("locks", server.address)) as url,
        running_browser() as browser,
        new_page(browser) as page,
    ):
        broker.create_topic("orders", 3)
        page.goto(f"{url}#/shop/verification")
        page.get_by_text("This cluster has not been verified from here.").wait_for()
        result = verify("-b", broker.address)
        verify("--zookeeper", server.address)
        (results_directory() / "torn.json").write_text('{"cluster_id": ')
        page.reload()
        page.get_by_text("Everything that was read is equal.").wait_for()
        page.get_by_text("It was left out.").wait_for()

        reason = "the key has no value on brokers 1, 2, and the value of offset 41 on broker 3"
        result["partitions"][0] |= {"verdict": "not compared", "reason": "the replica is not in sync on broker 2"}
        result["partitions"][2] |= {"verdict": "differs", "offset": 41, "key": "<b>ann</b>", "reason": reason}
        save_result(result | {"verdict": "differs"})
        page.reload()
        page.get_by_text("Copies differ").wait_for()
        assert [row.get_by_role("cell").all_inner_texts()[:4] for row in page.locator("tbody tr").all()] == [
            ["orders-2", "▲ differs", "41", "<b>ann</b>"],
            ["orders-0", "▲ not compared", "", ""],
        ]

        page.goto(f"{url}#/locks/verification")
        page.get_by_text("znodes on 1 member").wait_for()
