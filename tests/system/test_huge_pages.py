"""Python's arenas in transparent huge pages. The kernel decides when it makes them, so this checks the advice."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from corral.system.native import NATIVE

PROGRAM = r"""
import re
from pathlib import Path
from corral.system.memory import use_huge_pages

def print_advised():
    pattern = r"^Size: +(\d+).*?^Rss: +(\d+).*?^VmFlags:(.*?)$"
    mappings = re.findall(pattern, Path("/proc/self/smaps").read_text(), re.DOTALL | re.MULTILINE)
    print([sum(int(each[column]) for each in mappings if "hg" in each[2]) / 1024 for column in (0, 1)])

use_huge_pages()
use_huge_pages()
print_advised()
objects = [number.to_bytes(400) for number in range(100_000)]
print_advised()
assert list(map(int.from_bytes, objects)) == list(range(100_000))
del objects
print_advised()
"""


@pytest.mark.skipif(
    NATIVE is None or not Path("/sys/kernel/mm/transparent_hugepage").exists(),
    reason="needs the C extension and transparent huge pages",
)
def test_only_full_arenas_are_advised_and_empty_ones_are_returned() -> None:
    # -E: PYTHONMALLOC could switch the arenas off.
    output = subprocess.check_output([sys.executable, "-E", "-c", PROGRAM], text=True)
    (before_mib, _), (advised_mib, resident_mib), (left_mib, _) = map(json.loads, output.splitlines())
    assert before_mib == 0
    assert advised_mib >= 38
    assert resident_mib > advised_mib - 0.5
    assert left_mib < 12
