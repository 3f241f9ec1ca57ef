"""Each way to salt passwords in bulk gives the results of hashlib."""

import asyncio
import random

import pytest

from corral.kafka.admin import bulk_salting
from corral.sasl.scram import HASHES, ITERATIONS_MIN, salt_password
from corral.system.native import NATIVE

MECHANISM = "SCRAM-SHA-512"
VARIANTS = 0 if NATIVE is None else NATIVE.count_pbkdf2_variants()


@pytest.fixture(params=range(-1, VARIANTS))
def variant(request, monkeypatch):
    """The library, and all code in C that this processor can run."""
    monkeypatch.setattr(bulk_salting, "_VARIANT", request.param)


@pytest.mark.usefixtures("variant")
@pytest.mark.parametrize("mechanism", HASHES)
def test_batches_of_each_size(mechanism):
    rng = random.Random(1)
    # HMAC hashes a key that is longer than a block.
    passwords = ["", "\0", "pässword", "ä" * 64, "ä" * 65, *("x" * size for size in (64, 65, 127, 128, 129, 1000))]
    for size in range(9):
        for iterations in (1, 2, 37):
            batch = [(password, rng.randbytes(rng.randrange(200))) for password in rng.sample(passwords, size)]
            expected = [salt_password(mechanism, password, salt, iterations) for password, salt in batch]
            assert bulk_salting.salt_batch(mechanism, batch, iterations) == expected


@pytest.mark.usefixtures("variant")
async def test_each_task_gets_its_own_result_although_another_is_cancelled():
    salter = bulk_salting.BulkSalter(MECHANISM)
    wanted = [(f"of {number}", bytes([number]), 3 if number % 8 else ITERATIONS_MIN) for number in range(20)]
    cancelled, *tasks = (asyncio.create_task(salter.salt(*each)) for each in wanted)
    await asyncio.sleep(0)
    cancelled.cancel()
    assert await asyncio.gather(*tasks) == [salt_password(MECHANISM, *each) for each in wanted[1:]]
    assert await salter.salt(*wanted[1]) == tasks[0].result()


@pytest.mark.skipif(NATIVE is None, reason="there is no C extension")
@pytest.mark.parametrize(
    ("keys", "first", "iterations", "number"),
    [(9 * 128, 9 * 64, 1, 0), (127, 64, 1, 0), (128, 65, 1, 0), (128, 64, 0, 0), (128, 64, 1, -1), (128, 64, 1, 2)],
)
def test_wrong_arguments_are_refused(keys, first, iterations, number):
    with pytest.raises(ValueError, match=r"padded key|cannot run"):
        NATIVE.iterate_pbkdf2(bytes(keys), bytes(first), iterations, number)
