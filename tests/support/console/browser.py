"""The console in this process, and a real browser in front of it."""

from __future__ import annotations

import asyncio
import os
import shutil
import threading
from concurrent.futures import Future
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import pytest

from corral.console.clusters import Clusters, Place
from corral.console.program import Console
from corral.system.settings.console import ConsoleSettings

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Page

PATIENCE_MS: Final = 90_000
FLAGS: Final = (
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
)
"""Without these the browser looks for its maker's servers."""
_PICTURES: Final = os.environ.get("CORRAL_PICTURES")
"""A directory for a picture of the page when a test fails."""


@contextmanager
def running_console(*places: Place, **settings: Any) -> Iterator[str]:
    """The address of a console for these clusters. It runs on a thread of its own."""
    started: Future[tuple[str, asyncio.AbstractEventLoop, asyncio.Event]] = Future()

    async def serve() -> None:
        console = Console(ConsoleSettings(port=0, **settings), Clusters(places))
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
def browser_page(*, width: int = 1280, height: int = 800, **options: Any) -> Iterator[Page]:
    """A page of a new browser. The test fails if a script on the page does."""
    playwright = pytest.importorskip("playwright.sync_api")
    program = shutil.which("chromium") or shutil.which("chromium-browser") or shutil.which("google-chrome")
    if program is None:
        if "CI" in os.environ:
            pytest.fail("chromium is missing")
        pytest.skip("chromium is missing")
    errors: list[str] = []
    with playwright.sync_playwright() as started:
        browser = started.chromium.launch(executable_path=program, args=list(FLAGS))
        try:
            page = browser.new_page(viewport={"width": width, "height": height}, **options)
            page.set_default_timeout(PATIENCE_MS)
            page.on("pageerror", lambda error: errors.append(str(error)))
            try:
                yield page
            except BaseException:
                if _PICTURES is not None:
                    page.screenshot(path=f"{_PICTURES}/failed.png")
                raise
        finally:
            browser.close()
    assert not errors
