"""The tuning of the collector."""

from __future__ import annotations

import gc
import sys
from typing import TYPE_CHECKING

from corral.system.collector import shorten_pauses

if TYPE_CHECKING:
    import pytest


def test_no_other_thread_can_run_while_the_young_objects_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("freeze", "set_threshold", "enable"):
        monkeypatch.setattr(gc, name, lambda *_: None)
    monkeypatch.setattr(gc, "callbacks", [])
    shorten_pauses()
    # So the next object is still young when it is listed.
    gc.collect(0)
    young: list[int] = []
    references = set()
    before = sys.getprofile()
    # Threads take turns where a profiler is called.
    sys.setprofile(lambda *_: references.add(sys.getrefcount(young)))
    try:
        gc.callbacks[0]("start", {"generation": 0})
    finally:
        sys.setprofile(before)
    assert len(references) == 1
