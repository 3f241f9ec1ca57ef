"""A Fetch finds aborted transactions without reading the whole index."""

import os

import pytest

from corral.kafka.log.producer_state import transaction_index
from corral.kafka.log.producer_state.transaction_index import AbortedTransaction
from corral.system.errors import StorageError

ENTRIES = [AbortedTransaction(7, offset, offset + 1, offset + 2) for offset in range(0, 3000, 3)]


@pytest.fixture
def path(tmp_path):
    path = tmp_path / "index"
    path.write_bytes(b"".join(map(transaction_index.encode, ENTRIES)))
    return path


@pytest.mark.parametrize("offset", [0, 1, 2, 1501, 1502, 2998, 2999])
def test_a_search_begins_at_the_first_marker_from_an_offset_on(path, offset):
    expected = [entry for entry in ENTRIES if entry.last_offset >= offset]
    assert list(transaction_index.read_from(path, offset)) == expected


def test_a_search_at_the_end_reads_little(path, monkeypatch):
    sizes, pread = [], os.pread
    monkeypatch.setattr(os, "pread", lambda *arguments: sizes.append(len(data := pread(*arguments))) or data)
    assert list(transaction_index.read_from(path, 2998)) == ENTRIES[-1:]
    assert 0 < sum(sizes) < path.stat().st_size / 50


@pytest.mark.parametrize("offset", [0, 5000])
def test_an_incomplete_entry_is_an_error(path, offset):
    path.write_bytes(path.read_bytes()[:-1])
    with pytest.raises(StorageError, match="ends within an entry"):
        list(transaction_index.read_from(path, offset))
