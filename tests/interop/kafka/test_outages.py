"""Three real nodes survive outages under a transactional Java application. bench/kafka/outages plays many more."""

from __future__ import annotations

import sys
from contextlib import closing
from pathlib import Path

import pytest
from bench.kafka.outages.disks import can_mount
from bench.kafka.outages.play import play
from bench.kafka.outages.schedule import SECOND_DISK, Fate, Outage, Return
from bench.kafka.outages.sides import CorralNode

pytestmark = pytest.mark.interop


def test_no_record_is_lost_or_repeated(tmp_path: Path) -> None:
    outages = [
        Outage("empty", 0, (Return(1, fate=Fate.EMPTY), Return(2), Return(3))),
        Outage("old", 0, (Return(3), Return(1), Return(2, fate=Fate.OLD_COPY)), is_last_late=True),
        Outage(
            "damaged",
            0,
            (Return(3, fate=Fate.DAMAGED), Return(2, fate=Fate.EMPTY, disks=(SECOND_DISK,)), Return(1)),
            is_power_failure=can_mount(),
        ),
    ]
    side = CorralNode(Path(sys.executable).with_name("corral"))
    with closing(play(side, outages, tmp_path, timeout_s=120)) as outcomes:
        for outage, outcome in zip(outages, outcomes, strict=True):
            report = "\n".join([str(outage), *outcome.stall])
            assert outcome.is_survived, report
            assert not outcome.waited_for_third, report
