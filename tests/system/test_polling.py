"""Waiting for a condition on the event loop's clock."""

import asyncio

import pytest

from corral.system.polling import poll_until

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize(("needed", "holds"), [(1, True), (3, True), (6, True), (7, False)])
async def test_the_first_check_is_at_once_and_the_last_at_the_deadline(needed, holds):
    clock = asyncio.get_running_loop().time
    start_s, checks = clock(), []

    def condition():
        checks.append(clock() - start_s)
        return len(checks) == needed

    assert await poll_until(condition, 4, timeout_s=12) == holds
    assert checks == pytest.approx([0, 1, 3, 7, 11, 12][:needed], abs=0.01)
