"""What the compiled module does between the members of an ensemble, against the Python code."""

from __future__ import annotations

import random

import pytest

from corral.jute.ops import SET_DATA
from corral.jute.owner import OwnerRules
from corral.jute.primitives import JuteError
from corral.system.native import NATIVE
from corral.zookeeper.quorum import packets
from corral.zookeeper.quorum.packets import PacketReader, pack, pack_request
from corral.zookeeper.storage.txnlog import is_whole
from corral.zookeeper.storage.txnlog.format import TXN_HEADER

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no compiled module")

IDENTITIES = [None, [("ip", "10.0.0.1")], [("ip", "10.0.0.1"), ("digest", "a:b")], []]


def some_packets(chance: random.Random) -> bytes:
    identities = chance.choice(IDENTITIES)
    parts = []
    for _ in range(chance.randrange(1, 30)):
        if chance.random() < 0.1:
            identities = chance.choice(IDENTITIES)
        if chance.random() < 0.5:
            parts.append(
                pack_request(chance.randrange(2**60), 1, 5, chance.randbytes(chance.randrange(40)), identities)
            )
        else:
            data = None if chance.random() < 0.5 else chance.randbytes(chance.randrange(20))
            parts.append(pack(chance.randrange(1, 20), chance.randrange(-1, 2**60), data))
    stream = bytearray(b"".join(parts))
    if chance.random() < 0.3:
        stream[chance.randrange(len(stream))] = chance.randrange(256)
    return bytes(stream)


def read(pieces: list[bytes]) -> list[object]:
    reader = PacketReader()
    reader.data_max_bytes = 1000
    found: list[object] = []
    for piece in pieces:
        reader.feed(piece)
        try:
            found += reader.packets()
        except JuteError as error:
            return [*found, str(error)]
    return [*found, reader.take_rest()]


@pytest.mark.parametrize("seed", range(5))
def test_streams_are_split_alike(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    chance = random.Random(seed)
    streams = []
    for _ in range(200):
        stream = some_packets(chance)
        cuts = sorted(chance.randrange(len(stream)) for _ in range(chance.randrange(4)))
        streams.append([stream[a:b] for a, b in zip([0, *cuts], [*cuts, len(stream)], strict=True)])
    compiled = [read(pieces) for pieces in streams]
    monkeypatch.setattr(packets, "_split", None)
    # A packet before an invalid one may have been handed over or not: the connection ends in both cases.
    for mine, other in zip(compiled, [read(pieces) for pieces in streams], strict=True):
        assert mine == other


def test_only_whole_transactions_in_order_are_counted() -> None:
    assert NATIVE is not None
    chance = random.Random(1)
    rules = OwnerRules()
    counted = 0
    for _ in range(3000):
        path = b"/" + b"a" * chance.randrange(5)
        body = len(path).to_bytes(4) + path + (3).to_bytes(4) + b"abc" + (1).to_bytes(4)
        entry = bytearray(TXN_HEADER.pack(7, 1, 50, 0, SET_DATA) + body + bytes(chance.choice((0, 12))))
        if chance.random() < 0.7:
            entry[chance.randrange(12, len(entry))] = chance.choice((0, 1, 255))
        entry = entry[: chance.randrange(len(entry) - 3, len(entry) + 1)]
        zxid = chance.choice((50, 50, 50, 51))
        count = NATIVE.count_whole([(zxid, bytes(entry))], 0, 49)
        header = TXN_HEADER.unpack_from(entry)
        expected = zxid == header[2] == 50 and header[4] == SET_DATA and is_whole(SET_DATA, bytes(entry), rules)
        assert count == expected, bytes(entry)
        counted += count
    assert counted > 300
