"""Records with the contents that tools tend to change."""

from __future__ import annotations

from corral.kafka.records.batch import Record

PIECES = [
    *(b"\n", b"\r\n", b"\r", b"\0", b" ", b"\t", b"\xff", b"\xef\xbb\xbf", b"\xed\xa0\x80", b'"', b"\\", b"\\u0041"),
    *(b"null", b"1.10", b"-0", b"1e400", b'{"amount": 12345678901234567.89}', b"[ ]", b"=1+1", b"\x1b[31m", b"a"),
    *("é\u2028\x85😀".encode(), b"9" * 5000),
]


def random_bytes(rng):
    if rng.random() < 0.15:
        return None
    return b"".join(rng.choice([*PIECES, rng.randbytes(3)]) for _ in range(rng.randrange(4)))


def random_record(rng, offset=0):
    names = ["a", "a", "", "b=c", "é", "value_base64", "tab\tinside", "\udcff"]
    headers = tuple((rng.choice(names), random_bytes(rng)) for _ in range(rng.choice([0, 0, 1, 2, 4])))
    timestamp = rng.choice([-1, 0, 1, rng.randrange(1_700_000_000_000), 1_700_000_000_000])
    return Record(offset, timestamp, random_bytes(rng), random_bytes(rng), headers)
