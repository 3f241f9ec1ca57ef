"""Any division of the same records into batches and runs stores the rows that a plain model computes."""

from __future__ import annotations

import json
import random
from collections import Counter
from decimal import Decimal
from itertools import pairwise

import pytest

from corral.timeline.catalog import Catalog
from tests.support.timeline_messages import NOON_MS, Sent, druid, sent, short, store, stored_rows

VALUES = [None, 10, 4, -3, 0, 2.5, 1.0, 2**53 + 1, "n/a", "7"]


def divide(chance, messages, parts):
    """Runs of batches."""
    cuts = [0, *sorted(chance.sample(range(1, len(messages)), parts - 1)), len(messages)]
    runs = [[]]
    for start, end in pairwise(cuts):
        runs[-1].append(messages[start:end])
        if chance.random() < 0.5:
            runs.append([])
    return runs


def operands(a, b):
    """Two texts stay text; otherwise both are numbers. None if there is no such pair."""
    if a is None or b is None:
        return None
    if type(a) is type(b):
        return a, b
    return None if "n/a" in (a, b) else (float(a), float(b))


def model(records):
    rows = Counter()
    for record in records:
        pair = operands(record["a"], record["b"])
        if pair is None or not pair[0] >= pair[1]:
            continue
        total = pair[0] + pair[1]
        rows[total if isinstance(total, str) else repr(total), pair[0] > pair[1]] += 1
    return rows


@pytest.mark.parametrize("seed", range(2))
def test_expressions(seed, tmp_path):
    chance = random.Random(seed)
    records = [{"a": chance.choice(VALUES), "b": chance.choice(VALUES)} for _ in range(150)]
    messages = sent(*records, b"\xff", b"{", None)
    chance.shuffle(messages)
    given = short(
        where="a >= b",
        fields={"total": "a + b"},
        dimensions=["total"],
        measures={"n": "count", "larger": "count where a > b", "last": "last(a) as string"},
    )
    results = []
    for parts in (1, 5):
        home = tmp_path / str(parts)
        counts, _ = store(home, given, *divide(chance, messages, parts))
        rows = Counter()
        for total, n, larger in stored_rows(home, "SELECT total, n, larger"):
            rows += {(total, True): larger, (total, False): n - larger}
        assert rows == model(records)
        results.append((counts, stored_rows(home, "SELECT total, max(last)", "GROUP BY total")))
    assert results[0] == results[1]


@pytest.mark.parametrize(
    "given",
    [
        short(dimensions="all"),
        druid(dimensionsSpec={"useSchemaDiscovery": True}, metricsSpec=[{"type": "count", "name": "count"}]),
        druid(metricsSpec=[{"type": "count", "name": "count"}]),
    ],
)
def test_discovered_dimensions(given, tmp_path):
    chance = random.Random(3)
    pool = [1, 2**53 + 1, 2**63 + 1, 1.0, 2.5, True, "x", [1, 2], ["b", "a"], {"k": 1}]
    # Each field gets wider values as time goes on, and stops at another type.
    records = [
        {chance.choice("fF") + str(top): chance.choice([None, *pool[: min(top, 1 + n // 4)]]) for top in range(1, 11)}
        for n in range(60)
    ]
    results = []
    for parts in (1, 6):
        home = tmp_path / str(parts)
        counts, problems = store(home, given, *divide(chance, sent(*records), parts))
        assert (counts.processed, problems) == (60, [])
        columns = sorted(Catalog(home).manifest("clicks").columns[2:], key=lambda column: column.name.lower())
        names = ", ".join(column.name for column in columns)
        rows = stored_rows(home, f"SELECT {names}, sum(count)", "GROUP BY ALL")
        results.append(([column._replace(name=column.name.lower()) for column in columns], rows))
        expected = sum(record.get("f2") or record.get("F2") or 0 for record in records)
        assert stored_rows(home, "SELECT sum(f2::HUGEINT * count)") == [(expected,)]
    assert results[0] == results[1]


@pytest.mark.parametrize("has_keys", [True, False])
def test_changes_give_the_sums_of_the_table(has_keys, tmp_path):
    chance = random.Random(4)

    def random_row(number):
        amount = chance.choice([None, f"{chance.randrange(10**9) / 100:.2f}"])
        at = NOON_MS + chance.randrange(2) * 86_400_000
        return {"id": number, "at": at, "region": chance.choice(["a", "b", None]), "amount": amount}

    # With keys, these rows have no record before their first change, as when a snapshot overlaps the log.
    table = {number: random_row(number) for number in range(10)} if has_keys else {}
    uncopied = set(table)
    messages = []
    for _ in range(300):
        number = chance.randrange(30)
        uncopied.discard(number)
        before = table.pop(number, None)
        after = random_row(number) if before is None or chance.random() < 0.7 else None
        if after is not None:
            table[number] = after
        change = {"before": before, "after": after, "op": "c" if before is None else "u" if after else "d"}
        key = json.dumps({"id": number}).encode() if has_keys else None
        messages += [Sent(json.dumps(change).encode(), name=key)] * (2 if has_keys and chance.random() < 0.1 else 1)
        if after is None:
            messages.append(Sent(None, name=key))
    assert not uncopied
    expected = {}
    for row in table.values():
        amount = Decimal(row["amount"] or 0)
        if row["region"] != "b" or amount > 5_000_000:
            count, total = expected.get((row["at"], row["region"]), (0, 0))
            expected[row["at"], row["region"]] = count + 1, total + amount
    given = short(
        format="changes",
        time="at",
        where="nvl(region, '') != 'b' || amount > 5000000",
        dimensions=["region"],
        measures={"n": "count", "amount": "sum(amount)"},
    )
    for parts in (1, 8):
        home = tmp_path / str(parts)
        counts, problems = store(home, given, *divide(chance, messages, parts))
        assert (counts.processed + counts.thrownAway, problems) == (len(messages), [])
        select = "SELECT epoch_ms(__time), region, sum(n), sum(amount::VARCHAR::DECIMAL(38, 12))"
        rows = stored_rows(home, select, "GROUP BY ALL")
        assert {row[:2]: row[2:] for row in rows if any(row[2:])} == expected
