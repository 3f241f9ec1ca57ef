"""The checksums in C agree with the libraries, with the instructions of the processor and without them."""

import os
import platform
import random
import subprocess
import sys
import zlib

import google_crc32c
import pytest

from corral.jute.ops import OpCode
from corral.jute.records import Acl, CreateTxn, Id
from corral.system.native import NATIVE
from corral.zookeeper.storage.txnlog.format import TXN_HEADER
from corral.zookeeper.tree.datatree import DataTree
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.skipif(NATIVE is None, reason="there is no C extension")

# Each remainder of a word and of a block, the size from which a library takes over, and the ends of three lanes.
SIZES = [*range(150), *range(395, 405), *range(1528, 1546), 3071, 3072, 3081, 100_003]
DATA = random.Random(0).randbytes(max(SIZES) + 16)


def test_crc32c_at_each_alignment():
    for size in SIZES:
        for start in range(9):
            before, part = google_crc32c.value(DATA[:start]), memoryview(DATA)[start : start + size]
            assert NATIVE.extend_crc32c(before, part) == google_crc32c.value(DATA[: start + size]), (size, start)


def test_crc32_of_znodes():
    tree = DataTree()
    for zxid, size in enumerate(SIZES, 1):
        path, data = b"/%d" % size, DATA[:size]
        record = CreateTxn(path, data, [Acl(31, Id("world", "anyone"))], False, zxid)
        assert NATIVE.apply_entry(tree, zxid, TXN_HEADER.pack(1, zxid, zxid, 0, OpCode.CREATE) + record.to_bytes())
        assert tree.nodes[path].crc == zlib.crc32(path + data), size


def test_the_instructions_are_used_unless_they_are_switched_off():
    is_known = platform.machine() in ("x86_64", "aarch64", "arm64")
    assert NATIVE.has_crc32c_instruction() == (is_known and os.environ.get("CORRAL_CRC") != "tables")


@pytest.mark.slow
def test_without_the_instructions():
    """The extension chooses when it is imported."""
    script = f"import {__name__} as t; t.test_crc32c_at_each_alignment(); t.test_crc32_of_znodes()\n"
    script += "assert not t.NATIVE.has_crc32c_instruction()"
    subprocess.run(
        [sys.executable, "-c", script], cwd=REPOSITORY, env=os.environ | {"CORRAL_CRC": "tables"}, check=True
    )
