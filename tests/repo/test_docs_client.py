"""The Python examples of the pages on the client and the recipes run, and print what the pages say."""

from __future__ import annotations

import ast
import asyncio
import re
from textwrap import indent
from typing import TYPE_CHECKING, Any

import pytest

import corral
from tests.support.paths import REPOSITORY

if TYPE_CHECKING:
    from corral.testing import Address

DOCS = REPOSITORY / "docs" / "zookeeper"
PATIENCE_S = 30.0

CONTINUED_BY = {"client.md": ["subtrees.md"]}
PRINTED = {
    "client.md": [
        "b'' 0",
        "State.CONNECTED",
        "EventKind.DATA_CHANGED /app/greeting",
        "ChangeKind.PUT /app",
        "'/app/history-",
        " created",
    ],
    "blocking.md": ["b'hello'", "EventKind.CREATED /notes/new", "EventKind.DELETED None", "done"],
    "clickhouse.md": ["b'queued'", "['/jobs/new']"],
    "recipes/configuration.md": [
        "burst=1.5) 0",
        "PUBLISHED",
        "version 3 is current, not 2",
        "must be positive",
        "ada sale",
    ],
    "recipes/membership.md": [
        "web-1 b'10.0.0.5:8080'",
        "MemberEventKind.UPDATED b'10.0.0.5:8081'",
        "web-1 2 0",
    ],
    "recipes/naming.md": [
        "b'db7.example:5432'",
        "['billing'] ['billing/db', 'billing/web'] ['billing/db', 'billing/web/1']",
        "type2-job-0000000000",
        "0 1 1\n0\nTrue",
    ],
    "recipes/ownership.md": [
        "mine, with the fencing number",
        "others may read again",
        "leading, with the fencing number",
        "mine for",
    ],
    "recipes/queues.md": [
        "b'to anna' [b'to bert', b'to cleo'] None",
        "processing b'resize 17.png'",
        "0 b'4711 19.90'",
        "b'templates' 0",
    ],
    "recipes/standby.md": [],
    "recipes/workers.md": [
        "worker-7 Progress(",
        "AnswerState.DONE b'42 rows'",
        'FAILED b"ValueError',
        "worker-8 AnswerState.AB",
        "removed: True",
        "1 computes, and so do the others",
        "3 knows that all have done their part",
    ],
}


def run_page(page: str, address: Address) -> None:
    """Run all examples of a page as one program."""
    parts = [page, *CONTINUED_BY.get(page, [])]
    text = "".join((DOCS / part).read_text(encoding="utf-8") for part in parts).replace("127.0.0.1:2181", address)
    first, *others = re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    names: dict[str, Any] = {"asyncio": asyncio}
    if page == "blocking.md":
        exec(compile(first + indent("\n".join(others), "    "), page, "exec"), names)
        return
    if page == "client.md":
        exec(first, dict(names))
        others.append("reporting.cancel()")
    else:
        others.insert(0, first)
    # Later examples use what earlier ones have made, so they are one function.
    source = "async def main(zk, do_the_work, steps):\n" + indent("\n".join(others), "    ")
    names["corral"] = corral
    exec(compile(ast.parse(source), page, "exec"), names)

    async def run() -> None:
        async with corral.connect(address) as zk, asyncio.timeout(PATIENCE_S):
            await names["main"](zk, zk.sync, [zk.sync, zk.sync])

    asyncio.run(run())


@pytest.mark.parametrize("page", PRINTED)
def test_page(zookeeper_shared: Address, capsys: pytest.CaptureFixture[str], page: str) -> None:
    run_page(page, zookeeper_shared)
    printed = capsys.readouterr().out
    assert [each for each in PRINTED[page] if each not in printed] == []


def test_a_reader_can_try_one_page_after_the_other_and_again(zookeeper_shared: Address) -> None:
    """What an earlier page has left in the service does not disturb the next one."""
    for page in [*PRINTED, *PRINTED]:
        run_page(page, zookeeper_shared)
