"""The screens show the quorum of controllers and of an ensemble."""

import pytest

from corral.console.clusters import Place
from corral.testing import Cluster, Ensemble
from corral.testing.members import Members
from tests.support.console.browser import browser_page, running_console, wait_until_idle

pytestmark = pytest.mark.slow


def test_an_absent_voter_is_shown():
    with Cluster(3, kraft=True, controller_quorum_fetch_timeout_ms=30_000) as cluster, Ensemble(3) as ensemble:
        cluster.stop(3)
        ensemble.stop(3)
        places = Place("k", brokers=cluster.bootstrap_servers), Place("e", coordination=ensemble.address)
        with running_console(*places) as url, browser_page() as page:
            for screen in ("k/brokers", "e/health", "k/overview"):
                page.goto("about:blank")
                page.goto(f"{url}#/{screen}")
                page.get_by_text("leads the quorum, with 2 of 3 voters in sync").wait_for()
                if screen != "k/overview":
                    page.locator(".quorum").get_by_text("does not follow the leader").wait_for()


def test_without_a_quorum_only_brokers_that_respond_count():
    """Nothing can take the lost brokers out of the metadata then."""
    with Cluster(3, kraft=True, broker_session_timeout_ms=600_000) as cluster:
        cluster.create_topic("orders", 3)
        survivor = next(number for number in cluster.brokers if number != cluster.controller())
        with running_console(Place("k", brokers=cluster.addresses[survivor])) as url, browser_page() as page:
            page.goto(f"{url}#/k/brokers")
            page.get_by_text("3brokers run").wait_for()
            # The controller is first, so that it cannot notice the loss of the other.
            for number in dict.fromkeys([cluster.controller(), *cluster.brokers]):
                if number != survivor:
                    Members.kill(cluster, number)  # Cluster.kill would tell the others.
            for screen, *texts in (
                ("brokers", "1broker runs", "does not respond"),
                ("overview", "1broker runs", "do not respond", "on a broker that does not respond"),
                ("topics", "on a silent broker"),
                ("topics/orders", "no response from"),
            ):
                page.goto(f"{url}#/k/{screen}")
                for text in texts:
                    page.get_by_text(text).first.wait_for()
                wait_until_idle(page)
                shown = page.locator("main").inner_text()
                assert "advertised.listeners" not in shown
                assert "available and in sync" not in shown
                if screen == "brokers":
                    assert f"Broker {survivor}\nis the controller" in shown or "No broker\nis the controller" in shown
