"""Seeds and damage for the fuzzing of requests."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from random import Random


def seeds(count: int) -> Iterator[int]:
    """``count`` seeds from CORRAL_FUZZ_SEED on, and more until CORRAL_FUZZ_SECONDS are over."""
    first = seed = int(os.environ.get("CORRAL_FUZZ_SEED", "0"))
    deadline_s = time.monotonic() + float(os.environ.get("CORRAL_FUZZ_SECONDS", "0"))
    while seed < first + count or time.monotonic() < deadline_s:
        yield seed
        seed += 1


def damaged(random: Random, body: bytes, keep: int) -> bytes:
    """A request with a few bytes changed, removed, inserted or repeated. The first ``keep`` bytes stay."""
    data = bytearray(body)
    for _ in range(random.randint(1, 3)):
        at = random.randrange(keep, min(len(data), 400) + 1)
        match random.randrange(6):
            case 0:
                data[at : at + 1] = random.randbytes(1)
            case 1:
                del data[at : at + random.randint(1, 8)]
            case 2:
                data[at:at] = random.randbytes(random.randint(1, 8))
            case 3:
                data[at:at] = data[at : at + random.randint(1, 60)]
            case 4:
                del data[at:]
            case _:
                count = random.choice(
                    [b"\x7f\xff\xff\xff", b"\xff\xff\xff\xff", b"\x80\0\0\0", b"\xff\xff\xff\xff\x07"]
                )
                data[at : at + len(count)] = count
    return bytes(data)
