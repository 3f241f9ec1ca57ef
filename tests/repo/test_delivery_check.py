"""The check of real brokers under faults finds what a broker can do wrong, and only that."""

import pytest

from corral.kafka.records.batch import Record, build_batch
from tests.support.kafka.delivery import delivery_faults, epoch_starts


@pytest.mark.parametrize(
    ("values", "epochs", "fault"),
    [
        ([0, 1, 2], [0, 0, 0], ""),
        ([0, 1, 1, 2], [0, 0, 1, 1], ""),
        ([0, 1, 1, 2], [0, 1, 1, 1], "value 1 at offset 2 follows 1; producer epochs begin at [0, 1]"),
        ([0, 2, 1], [0, 1, 2], "value 2 at offset 1 follows 0; producer epochs begin at [0, 1, 2]"),
        ([1, 0, 2], [0, 0, 0], "value 0, acknowledged at offset 0, is lost"),
        ([0, 1], [0, 0], "value 2, acknowledged at offset None, is lost"),
        ([0, 1, 2, 3], [0, 0, 0, 0], "value 3 at offset 3 was never acknowledged"),
    ],
)
def test_first_fault(values: list[int], epochs: list[int], fault: str) -> None:
    log = b"".join(
        build_batch([Record(offset, 0, None, b"")], producer_id=1, producer_epoch=epoch)
        for offset, epoch in enumerate(epochs)
    )
    faults = delivery_faults({0: 0, 1: None, 2: None}, list(enumerate(values)), epoch_starts(log))
    assert "".join(faults[:1]) == fault
