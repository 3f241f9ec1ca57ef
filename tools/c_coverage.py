"""Prints the lines of C that no test has reached, from the JSON that gcov writes to this program's input."""

from __future__ import annotations

import json
import sys
from collections import Counter, defaultdict
from itertools import groupby


def missed_ranges(counts: Counter[int]) -> str:
    """The lines with the count 0. Neighbours are joined, also across lines without code."""
    runs = (list(lines) for is_reached, lines in groupby(sorted(counts), lambda n: counts[n] > 0) if not is_reached)
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def main() -> None:
    """Print a row for each file, those with the most missed lines last."""
    # A header is compiled into several files, so its counts are added up.
    files: defaultdict[str, Counter[int]] = defaultdict(Counter)
    for report in map(json.loads, sys.stdin):
        for each in report["files"]:
            if each["file"].startswith("native/"):
                for line in each["lines"]:
                    files[each["file"]][line["line_number"]] += line["count"]
    missed = {name: sum(not count for count in counts.values()) for name, counts in files.items()}
    total = sum(map(len, files.values()))
    if not total:
        sys.exit("gcov has reported no line of native/")
    for name in sorted(files, key=missed.__getitem__):
        print(f"{name:<40} {len(files[name]):>5} lines, {missed[name]:>4} missed  {missed_ranges(files[name])}")
    print(f"The tests reach {1 - sum(missed.values()) / total:.1%} of {total} lines of C.")


if __name__ == "__main__":
    main()
