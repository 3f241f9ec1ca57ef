"""The screens show the quorum of controllers and of an ensemble."""

import pytest

from corral.console.clusters import Place
from corral.testing import Cluster, Ensemble
from tests.support.console.browser import browser_page, running_console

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
