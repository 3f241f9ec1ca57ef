"""The console in this process, and a real browser in front of it."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import threading
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from corral.console.clusters import Clusters, Place
from corral.console.program import Console
from corral.system.clock import REAL_CLOCK, Clock
from corral.system.settings.console import ConsoleSettings
from tests.support.interop.peers import check_declared
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from playwright.sync_api import APIResponse, Browser, Locator, Page, Route

PATIENCE_MS: Final = 240_000
_UNWANTED_FEATURES: Final = (
    # Parts of the browser's own window, which it would load as pages at each start: two thirds of a start's CPU time.
    *("InitialWebUI", "PreloadTopChromeWebUI", "WebUIOmniboxAimPopup", "WebUIOmniboxFullPopup", "WebUIOmniboxPopup"),
    "SpareRendererForSitePerProcess",
    # Our list replaces Playwright's, which has these.
    *("AimEnabled", "AvoidCorsURLLoaderRestartOnRedirect", "AvoidUnnecessaryBeforeUnloadCheckSync"),
    *("DestroyProfileOnBrowserClose", "HttpsFirstBalancedModeAutoEnable", "HttpsUpgrades", "LensOverlay"),
    *("MediaRouter", "NetworkTimeServiceQuerying", "OptimizationHints", "PaintHolding", "PreconnectToSearch"),
    *("SuppressFullscreenFromUnfocusedView", "ThirdPartyStoragePartitioning"),
)
FLAGS: Final = (
    f"--disable-features={','.join(_UNWANTED_FEATURES)}",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
"""Without these the browser looks for its maker's servers."""
_KEEP_NOTES: Final = """{
  const { remove } = Element.prototype;
  Element.prototype.remove = function () {
    if (this.matches(".notes > .note")) this.parentElement.style.pointerEvents = "none";
    else remove.call(this);
  };
}"""
"""A note such as "Saved." soon goes, so a test that stalls would miss it. Here it stays and lets clicks through."""
_LAUNCHER: Final = Path(__file__).with_name("launcher.py")
_PICTURES: Final = os.environ.get("CORRAL_PICTURES")
"""A directory for a picture of the page when a test fails."""


@contextmanager
def running_console(*places: Place, port: int = 0, clock: Clock = REAL_CLOCK, **settings: Any) -> Iterator[str]:
    """The address of a console for these clusters. It runs on a thread of its own."""
    started: Future[tuple[str, asyncio.AbstractEventLoop, asyncio.Event]] = Future()

    async def serve() -> None:
        console = Console(ConsoleSettings(port=port, **settings), Clusters(places), clock)
        over = asyncio.Event()
        try:
            await console.start()
        except BaseException as error:
            started.set_exception(error)
            return
        started.set_result((console.url, asyncio.get_running_loop(), over))
        await over.wait()
        await console.stop()

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    try:
        url, loop, over = started.result(90)
        try:
            yield url
        finally:
            loop.call_soon_threadsafe(over.set)
    finally:
        thread.join()


@contextmanager
def running_browser() -> Iterator[Browser]:
    """While it runs, this thread can start neither another one nor an event loop."""
    playwright = pytest.importorskip("playwright.sync_api")
    check_declared("chromium")
    program = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
    if program is None:
        if "CI" in os.environ:
            pytest.fail("chromium is missing")
        pytest.skip("chromium is missing")
    with (
        playwright.sync_playwright() as started,
        started.chromium.launch(
            executable_path=_LAUNCHER,
            args=list(FLAGS),
            env={**os.environ, "BROWSER_PROGRAM": program},
            timeout=OUTSIDE_LIMIT_S * 1000,
        ) as browser,
    ):
        yield browser


@contextmanager
def new_page(browser: Browser, *, width: int = 1280, height: int = 800, **options: Any) -> Iterator[Page]:
    """A page that shares no cookies or storage with others. The test fails if a script on the page does."""
    errors: list[str] = []
    with browser.new_page(viewport={"width": width, "height": height}, **options) as page:
        page.set_default_timeout(PATIENCE_MS)
        page.add_init_script(_KEEP_NOTES)
        page.on("pageerror", lambda error: errors.append(str(error)))
        failed: list[str] = []
        page.on("requestfailed", lambda request: failed.append(f"{request.url}: {request.failure}"))
        try:
            yield page
        except BaseException:
            print("--- errors of scripts, and failed requests", *errors, *failed, sep="\n")
            with suppress(Exception):
                print("--- page", page.locator("body").inner_text(timeout=5000)[:3000], sep="\n")
            if _PICTURES is not None:
                page.screenshot(path=f"{_PICTURES}/failed.png")
            raise
    assert not errors


@contextmanager
def browser_page(**options: Any) -> Iterator[Page]:
    """A page of a new browser."""
    with running_browser() as browser, new_page(browser, **options) as page:
        yield page


def press(scope: Page | Locator, name: str) -> None:
    """Click the button with exactly this name."""
    scope.get_by_role("button", name=name, exact=True).click()


def wait_until_idle(page: Page) -> None:
    """Wait until the page's requests have ended and their results are drawn. Event streams do not count.

    Call it before ``count``, ``inner_text`` and other reads that do not wait by themselves.
    """
    # The timer lets the handlers of queued events, such as hashchange, begin their requests.
    script = "new Promise((done) => setTimeout(() => done(document.documentElement.hasAttribute('data-busy'))))"
    wait_until(lambda: not page.evaluate(script), "the page is idle")


@contextmanager
def late_response(page: Page, part: str, cause: Callable[[], object]) -> Iterator[None]:
    """Call ``cause``. The next request with ``part`` in its URL is served at once, but its response arrives only after
    the block.
    """
    held: list[tuple[Route, APIResponse]] = []
    seen: list[Route] = []

    def hold_first(route: Route) -> None:
        seen.append(route)
        if len(seen) == 1:
            held.append((route, route.fetch()))
        else:
            route.fallback()

    page.route(re.compile(re.escape(part)), hold_first)
    cause()
    # Playwright runs handlers only during a call.
    wait_until(lambda: page.evaluate("true") and held, f"a request for {part}")
    yield
    ((route, response),) = held
    with page.expect_request_finished(lambda request: request == route.request):
        route.fulfill(response=response)
    wait_until_idle(page)
