"""Record batches with random faults and a valid checksum."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from corral.kafka.records.compression import Codec
from tests.support.kafka.odd_batches import NOW_MS, framed, packed, sized, varint

if TYPE_CHECKING:
    pass

EDGES = (0, 1, -1, -2, 63, 64, 2**31 - 1, 2**31, -(2**31), -(2**31) - 1, 2**63 - 1, -(2**63), 2**63, 2**68)


def mutated_records(rng: random.Random) -> list[bytes]:
    """Records of which some have extreme numbers, padded numbers or damaged bytes."""

    def number(usual: int) -> bytes:
        encoded = varint(rng.choice(EDGES) if rng.random() < 0.02 else usual)
        if rng.random() < 0.02:
            return encoded[:-1] + bytes([encoded[-1] | 0x80]) + b"\x80" * rng.randrange(10) + b"\0"
        return encoded

    def content() -> bytes:
        return sized(None) if rng.random() < 0.05 else number(size := rng.choice((0, 1, 70))) + rng.randbytes(size)

    records = []
    for index in range(rng.choice((1, 1, 2, 5, 20))):
        headers = rng.choice((0, 0, 0, 2))
        fields = [content() for _ in range(2 * headers)]
        records.append(
            framed(number(rng.randrange(-9, 99)), number(index), content(), content(), number(headers), *fields)
        )
    if rng.random() < 0.2:
        last = bytearray(records.pop())
        at = rng.randrange(len(last))
        last[at : at + rng.randrange(2)] = rng.randbytes(rng.randrange(3))
        records.append(bytes(last))
    return records


def mutated_batch(rng: random.Random) -> bytes:
    """A batch with a valid checksum."""
    fields = {"max_timestamp": rng.choice((-1, -1, NOW_MS, NOW_MS + 98, 2**63 - 1))}
    if rng.random() < 0.1:
        fields["base_timestamp"] = rng.choice((-1, 0, 2**63 - 1, -(2**63)))
    if rng.random() < 0.05:
        fields[rng.choice(("attributes", "record_count", "last_offset_delta"))] = rng.choice((-1, 0, 1, 8, 64, 128))
    if rng.random() < 0.2:
        fields |= {"producer_id": rng.randrange(-2, 9), "producer_epoch": 0, "base_sequence": rng.randrange(4)}
    return packed(*mutated_records(rng), codec=rng.choice((Codec.NONE, Codec.NONE, *Codec)), **fields)
