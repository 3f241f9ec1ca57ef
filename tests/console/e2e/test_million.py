"""The console's tree with a million znodes below one parent."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tests.support.console.beside import server_with_console
from tests.support.console.browser import browser_page
from tests.support.zookeeper.snapshot_bytes import stat, write_snapshot

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.soak]

MILLION = 1_000_000


def test_a_million_children(tmp_path: Path) -> None:
    directory = tmp_path / "data" / "version-2"
    directory.mkdir(parents=True)
    shared = stat()
    nodes = dict.fromkeys(("", "/zookeeper", "/zookeeper/quota", "/zookeeper/config", "/many"), (b"", shared))
    nodes |= {f"/many/item-{number:07}": (b"x", shared) for number in range(MILLION)}
    write_snapshot(directory / "snapshot.5", nodes)
    del nodes
    with server_with_console(tmp_path, "digest.enabled=false") as service, browser_page() as page:
        page.set_default_timeout(100_000)
        page.goto(f"{service.url}#/corral/tree/%2Fmany%2Fitem-0654321")
        page.get_by_role("treeitem", name="item-0654321").wait_for()
        tree = page.get_by_role("tree")
        assert tree.get_by_role("treeitem").count() < 100
        tree.focus()
        page.keyboard.press("End")
        tree.get_by_role("treeitem", name="item-0999999").wait_for()
        page.keyboard.press("Home")
        tree.get_by_role("treeitem", name="item-0000003").wait_for()

        page.get_by_label("Path", exact=True).first.fill("/many/item-05000")
        page.locator("#paths option[value='/many/item-0500042']").wait_for(state="attached")

        page.get_by_role("button", name="Search…").click()
        dialog = page.get_by_role("dialog")
        dialog.get_by_label("Below").fill("/")
        dialog.get_by_label("also in data").uncheck()
        dialog.get_by_label("Text").fill("ITEM-0999998")
        dialog.get_by_role("button", name="Search").click()
        dialog.get_by_role("link", name="/many/item-0999998").wait_for()
        dialog.get_by_label("Text").fill("item")
        dialog.get_by_role("button", name="Search").click()
        dialog.get_by_text("1,000 found").wait_for()
