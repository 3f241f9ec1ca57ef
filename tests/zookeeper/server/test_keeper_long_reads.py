"""A client that has read Keeper's flags may read in one request what it would otherwise read in many."""

import struct

import pytest

from corral.zookeeper.server import connection, keeper_reads, reads
from tests.support.zookeeper.in_process import Client, create, multi, request, serving
from tests.support.zookeeper.raw import get_data

pytestmark = pytest.mark.without_c

GET_DATA, MULTI, MULTI_READ, BAD_ARGUMENTS = 4, 14, 22, -8
PATH = b"/" + b"k" * 1000
LONG = multi(*[(GET_DATA, get_data(PATH))] * 1100)


async def keeper_client(server, *, reads_flags=True):
    client = Client(server)
    await client.connect()
    if reads_flags:
        await client.ask(GET_DATA, get_data(b"/keeper/feature_flags"))
    return client


@pytest.mark.parametrize("first", [4, 11, 12, 16, 100_000, 2_000_000])
async def test_a_long_multi_read_is_served_however_it_arrives(tmp_path, first):
    async with serving(tmp_path) as server:
        client = await keeper_client(server)
        await client.ask(1, create(PATH, b"value"))
        data = request(1, MULTI_READ, LONG)
        await client.feed([data[:first], *(data[at : at + 1000] for at in range(first, len(data), 1000))])
        (reply,) = client.take_frames()
        assert reply.count(b"value") == 1100


@pytest.mark.parametrize(
    ("reads_flags", "op", "length"),
    [(False, MULTI_READ, 1 << 20), (True, MULTI, 1 << 20), (True, MULTI_READ, 129 << 20)],
)
async def test_other_long_frames_are_refused_by_their_header(tmp_path, reads_flags, op, length):
    async with serving(tmp_path) as server:
        client = await keeper_client(server, reads_flags=reads_flags)
        await client.feed([struct.pack(">i", length), struct.pack(">ii", 1, op)])
        assert client.closed


async def test_all_clients_share_the_memory_for_long_reads(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "LONG_READS_MAX_BYTES", 2 << 20)
    async with serving(tmp_path) as server:
        first, second, third = [await keeper_client(server) for _ in range(3)]
        data = request(1, MULTI_READ, LONG)
        await first.feed([data[:100]])
        await second.feed([data[:100]])
        await first.feed([data[100:]])
        await third.feed([data[:100], data[100:]])
        assert [(each.closed, len(each.take_frames())) for each in (first, second, third)] == [
            (False, 1),
            (True, 0),
            (False, 1),
        ]


async def test_the_work_of_a_long_read_is_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(reads, "PARTS_MAX", 1000)
    async with serving(tmp_path) as server:
        client = await keeper_client(server)
        assert (await client.ask(MULTI_READ, LONG)).error == BAD_ARGUMENTS


async def test_a_reply_may_have_each_znode_once(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper_reads, "REPLY_MAX_BYTES", 1000)
    async with serving(tmp_path) as server:
        client = await keeper_client(server)
        paths = [b"/%d" % number for number in range(20)]
        for path in paths:
            await client.ask(1, create(path, bytes(1000)))
        parts = [(GET_DATA, get_data(path)) for path in paths]
        assert (await client.ask(MULTI_READ, multi(*parts))).error == 0
        assert (await client.ask(MULTI_READ, multi(*parts, *parts))).error == BAD_ARGUMENTS
