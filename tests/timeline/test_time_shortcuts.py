"""The shortcuts for common forms of time give what the general parser gives."""

from __future__ import annotations

from itertools import product

import pytest

from corral.timeline.engine import connect
from corral.timeline.rollup import times

DATES = ["2024-02-29", "2023-02-29", "1500-03-01", "1582-10-10", "2999-12-31", "2024-13-01", "2024-03-31"]
CLOCKS = ["T02:30:00", " 23:59:59.9999999", "T24:00:00", "T23:59:60", "T25:00:00", "T10:00:00.1"]
NUMBERS = ["1767225600000", "0x0FFFFFFFFFF", "0176722560000", "17672256e+005", "1767225600e-0", "1_767_225_600"]
NUMBERS += ["9999999999999", "1767225600.00", "-176722560000", "1.7672256e12 ", "15e11        ", "202403151030"]
TEXTS = [*map("".join, product(DATES, CLOCKS, ["", "Z", "+01:00"])), *NUMBERS]


@pytest.mark.parametrize(("format_", "zone"), list(product(["guess", "auto", "iso"], [None, "Europe/Zurich"])))
def test_common_forms(format_, zone):
    fast, general = times.read_time("t", format_, zone), times._read_any_form("t", format_, zone)
    with connect(threads=1) as connection:
        different = f"SELECT t FROM unnest($1) AS texts(t) WHERE ({fast}) IS DISTINCT FROM ({general})"
        assert connection.execute(different, [TEXTS]).fetchall() == []


@pytest.mark.parametrize("unit", ["days", "posix", "micro"])
def test_whole_numbers(unit):
    whole, decimal = (times.read_time(text, unit, None) for text in ("t", "(t || '.0')"))
    with connect(threads=1) as connection:
        different = f"SELECT t FROM unnest($1) AS texts(t) WHERE ({whole}) IS DISTINCT FROM ({decimal})"
        assert connection.execute(different, [["0", "007", "19797", "1767225600", "9" * 16, "9" * 18]]).fetchall() == []
