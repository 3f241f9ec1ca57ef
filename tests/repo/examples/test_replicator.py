"""The example that keeps a search index, with the request of the manual."""

from __future__ import annotations

import json
import re
import time
from pathlib import Path
from urllib.error import URLError
from urllib.request import Request, urlopen

import pytest

from tests.support.example_programs import PATIENCE_S, Program
from tests.support.interop.peers import free_port
from tests.support.paths import REPOSITORY

DOCS = REPOSITORY / "docs"

pytestmark = pytest.mark.slow


def test_the_index_has_each_change_once(tmp_path: Path) -> None:
    manual = (DOCS / "replicator" / "webhook.md").read_text()
    body = re.search(r"```json\n(.*?)```", manual, re.DOTALL)
    assert body is not None
    request = json.loads(body[1])
    address = f"http://127.0.0.1:{free_port()}/"

    def ask(path: str = "", data: bytes | None = None) -> str:
        limit = time.monotonic() + PATIENCE_S
        while True:
            try:
                with urlopen(Request(address + path, data), timeout=PATIENCE_S) as answer:
                    return answer.read().decode()
            except URLError:
                # It has not begun to listen yet.
                assert time.monotonic() < limit
                time.sleep(0.05)

    with Program("replicator_search.py", str(tmp_path / "search.db"), address.split(":")[2].strip("/")):
        ask(data=json.dumps(request).encode())
        assert ask("?q=anne") == 'shop.customers {"id": 7}: 7 Anne\n'
        request["changes"][0]["after"] = None
        ask(data=json.dumps(request).encode())
        assert ask("?q=anne"), "it was taken twice"
        ask(data=json.dumps(request | {"number": request["number"] + 1}).encode())
        assert ask("?q=anne") == ""
        created = request["changes"][0] | {"after": {"name": "Anne"}}
        changes = [created, created | {"table": "shop.staff"}, created | {"op": "t", "key": None, "after": None}]
        ask(data=json.dumps({"number": request["number"] + 2, "changes": changes}).encode())
        assert ask("?q=anne") == 'shop.staff {"id": 7}: Anne\n'
