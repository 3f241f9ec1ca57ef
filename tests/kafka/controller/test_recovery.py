"""Which log is the best. A log is written as the leader epochs of its records."""

import pytest

from corral.kafka.controller.recovery import Integrity, Replica, choose
from corral.kafka.protocol.messages.brokers import LogReport

UNKNOWN, PREFIX, LIKELY, COMPLETE = Integrity


def report(text):
    """A dot is a record that retention has deleted, a dash a compacted one, and a bar the high watermark.

    A question mark is a record whose file is gone.
    """
    records = text.replace("|", "").replace("?", ".")
    epochs = sorted(set(records) - {".", "-"})
    return LogReport(
        start_offset=records.count("."),
        high_watermark=max(text.find("|"), records.count(".")),
        end_offset=len(records),
        has_lost_head="?" in text,
        epochs=list(map(int, epochs)),
        epoch_start_offsets=[records.index(epoch) for epoch in epochs],
    )


CASES = {
    "a clean stop is proof": ([(PREFIX, "12"), (COMPLETE, "11")], (1,), True),
    "but its file may have been cut": ([(COMPLETE, "1"), (UNKNOWN, "11|")], (1,), True),
    "a history that was given up stays so": ([(UNKNOWN, "...1"), (COMPLETE, "12")], (1,), True),
    "one killed replica is not": ([(LIKELY, "11"), (PREFIX, "1")], (0,), False),
    "two are": ([(LIKELY, "1"), (LIKELY, "11")], (1,), True),
    "equal logs are in sync": ([(PREFIX, "12"), (UNKNOWN, "12"), (PREFIX, "11")], (0, 1), False),
    "the epoch comes before the length": ([(PREFIX, "1111"), (PREFIX, "12")], (1,), False),
    "a deposed leader does not win by its epoch": ([(UNKNOWN, "133"), (PREFIX, "12")], (1,), False),
    "nor does its copy against a high watermark": ([(LIKELY, "1|3"), (LIKELY, "12|")], (1,), True),
    "another replica wins if it continues the log": ([(PREFIX, "12"), (UNKNOWN, "1224")], (1,), False),
    "or begins after it": ([(PREFIX, "1"), (UNKNOWN, "...3")], (1,), False),
    "or was copied after a compaction": ([(PREFIX, "0"), (UNKNOWN, "011"), (UNKNOWN, "--12")], (2,), False),
    "which can remove a whole epoch": ([(PREFIX, "01"), (UNKNOWN, "0-2|")], (1,), False),
    "a log that retention has emptied is not short": ([(PREFIX, "11"), (PREFIX, "...")], (1,), False),
    "a log without its head is not in sync": ([(PREFIX, "?1"), (PREFIX, "11")], (1,), False),
    "nor does it win against proof": ([(PREFIX, "?1|1"), (LIKELY, "11"), (LIKELY, "11")], (1, 2), True),
    "but it leads if only it has the end": ([(PREFIX, "?11"), (PREFIX, "11")], (0,), False),
    "without candidates all compete": ([(UNKNOWN, ""), (UNKNOWN, "1"), (UNKNOWN, "11")], (2,), False),
}


@pytest.mark.parametrize(("logs", "isr", "is_proven"), CASES.values(), ids=CASES)
def test_the_best_log(logs, isr, is_proven):
    replicas = [Replica(broker, integrity, report(text)) for broker, (integrity, text) in enumerate(logs)]
    assert choose(replicas) == (isr, is_proven)
