"""Batches of transactions are the same with the C extension and without it, also from damaged logs."""

import random
import zlib
from itertools import pairwise

import pytest

from corral.mysql.binlog import batches
from corral.mysql.binlog.decoder import XID
from corral.system.native import NATIVE
from tests.support.mysql.binlogs import KINDS, followed, raw_events

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")

SEEDS = 60


def damaged(rng, event):
    """Mostly in the header and the fields after it, and cut or not. The checksum is right, so that it is read."""
    body = bytearray(event[: rng.choice([-4, -4, rng.randrange(19, len(event) - 3)])])
    body[9:13] = (len(body) + 4).to_bytes(4, "little")
    for _ in range(rng.randrange(3)):
        place = rng.choice([4, rng.randrange(min(len(body), 70)), rng.randrange(len(body))])
        body[place] = rng.choice([rng.randrange(256), 2, 16, 19, 23, 30, 33, 34, 162])
    return bytes(body) + zlib.crc32(body).to_bytes(4, "little")


def outcome(kind, raw, batch_bytes, by_gtids):
    try:
        return repr(followed(kind, raw, batch_bytes, by_gtids=by_gtids)[:2])
    except Exception as error:
        return repr(error)


@pytest.mark.parametrize("kind", KINDS)
def test_damaged_logs(kind, monkeypatch):
    first, *events = raw_events(kind)
    starts = [index for index, event in enumerate(events) if event[4] in batches.STARTS]
    # Rows, and no table with so many columns that compiling its reader would take the time.
    transactions = [events[start:end] for start, end in pairwise(starts) if events[end - 1][4] == XID]
    usual = [event for each in transactions if sum(map(len, each)) < 1000 for event in each]
    assert followed(kind, [first, *usual], 10**6)[2] > 1
    for seed in range(SEEDS):
        rng, raw = random.Random(seed), usual * 2
        index = rng.randrange(len(raw))
        raw[index] = damaged(rng, raw[index])
        arguments = kind, [first, *raw], rng.choice([700, 10**6]), rng.random() < 0.5
        compiled = outcome(*arguments)
        with monkeypatch.context() as patch:
            patch.setattr(batches, "NATIVE", None)
            assert outcome(*arguments) == compiled, seed
