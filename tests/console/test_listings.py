"""Which lists of children are served although they are outdated."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace

import pytest

from corral.console import listings


class Parent:
    """A client whose only znode gets a child at each look."""

    def __init__(self, children: int) -> None:
        self.children = children

    async def exists(self, _path):
        self.children += 1
        return SimpleNamespace(pzxid=self.children)

    async def get_listing(self, _path):
        return [str(number) for number in range(self.children)], SimpleNamespace(pzxid=self.children)


@pytest.mark.parametrize(("children", "new"), [(10, 1), (30_000, 0)])
async def test_only_a_long_list_rests_after_a_slow_read(children, new, monkeypatch) -> None:
    monkeypatch.setattr(listings, "time", SimpleNamespace(monotonic=count().__next__))

    kept, parent = listings.Listings(), Parent(children)
    first = await kept.names(parent, "/")
    assert len(await kept.names(parent, "/")) == len(first) + new
