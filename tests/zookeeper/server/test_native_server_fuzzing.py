"""Damaged requests to the coordination service: the compiled decoders and the Python ones must do the same.

CORRAL_FUZZ_SECONDS=N goes on with further seeds for N seconds.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
from pathlib import Path

import pytest

from tests.support.fuzzing import damaged, seeds
from tests.support.zookeeper.random_requests import ApplicationRequests, Requests, Step, run, use_python

pytestmark = pytest.mark.timeout(300 + float(os.environ.get("CORRAL_FUZZ_SECONDS", "0")))

CLIENTS = 2


def damaged_steps(seed: int) -> tuple[list[Step], int]:
    """Steps in which a third of the requests are damaged, and the number of requests. Frame sizes stay right."""
    chance = random.Random(seed)
    requests = ApplicationRequests(chance, 0.3) if seed % 2 else Requests(chance, chance.choice((0.7, 1.0)))
    steps = []
    for _ in range(40):
        frames, sent = requests.frames(), b""
        while frames:
            end = 4 + int.from_bytes(frames[:4])
            body, frames = frames[4:end], frames[end:]
            if chance.random() < 0.33:
                # An unknown operation code only closes the connection, so most requests keep their header.
                body = damaged(chance, body, keep=8 if chance.random() < 0.97 else 0)
            sent += len(body).to_bytes(4) + body
        steps.append((chance.randrange(CLIENTS), "send", sent, chance.choice((0, 1, 5))))
    return steps, requests.xid


def test_both_decoders_treat_damaged_requests_alike(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    total = 0
    for seed in seeds(8):
        steps, count = damaged_steps(seed)
        total += count
        compiled = asyncio.run(run(tmp_path / "compiled", steps, CLIENTS, seed))
        with pytest.MonkeyPatch.context() as patch:
            use_python(patch)
            in_python = asyncio.run(run(tmp_path / "python", steps, CLIENTS, seed))
        assert compiled == in_python, f"seed {seed}"
        assert not [record for record in caplog.records if record.exc_info], f"seed {seed}"
        caplog.clear()
        for name in ("compiled", "python"):
            shutil.rmtree(tmp_path / name)
    print(total, "requests")
