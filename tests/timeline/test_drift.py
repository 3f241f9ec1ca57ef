"""A datasource of change records warns while it may differ from its table."""

from __future__ import annotations

import json

import pytest

from corral.timeline.catalog import Catalog
from corral.timeline.database import Database
from corral.timeline.native_queries import find_warnings
from corral.timeline.rollup.fields import columns_read
from corral.timeline.sql.statement import prepare
from corral.timeline.tasks.unlogged_changes import describe_gaps
from tests.support.timeline_messages import NOON_MS, Sent, sent, short, store, stored_rows

GIVEN = {"format": "changes", "measures": {"n": "count", "amount": "sum(amount) as long"}}


def row(number, kind=None, **values):
    """The record of a snapshot. With ``kind`` it has a schema in which the columns have this type."""
    value = {"op": "r", "after": {"id": number} | values}
    if kind is not None:
        columns = [{"field": name, "type": kind} for name in values]
        value = {"schema": {"fields": [{"field": "after", "fields": columns}]}, "payload": value}
    return Sent(json.dumps(value).encode(), name=json.dumps({"id": number}).encode())


def warnings_after(home, *messages, **given):
    store(home, short(**GIVEN | given), [messages])
    return " ".join(Catalog(home).manifest("clicks").report.drift)


@pytest.mark.parametrize(("before", "kind"), [({}, None), ({"kind": "double", "amount": 5}, "int32")])
def test_an_altered_column_is_reported_until_a_snapshot(tmp_path, before, kind):
    assert not warnings_after(tmp_path, row(1, **before), row(2, **before, unused=1))
    assert "ALTER TABLE of amount" in warnings_after(tmp_path, row(2, kind, amount=7))
    with Database(tmp_path) as database:
        assert "ALTER TABLE" in prepare(database, "SELECT SUM(amount) FROM clicks", now_ms=0).warnings[0]
        inner = {"queryType": "groupBy", "dataSource": {"type": "union", "dataSources": ["clicks"]}}
        [warning] = find_warnings(database, {"dataSource": {"type": "query", "query": inner}})
        assert warning.startswith("clicks: clicks has rows from before and after an ALTER TABLE")
    assert not warnings_after(tmp_path, row(1, kind, amount=7), row(2, kind, amount=7))
    assert stored_rows(tmp_path, "SELECT sum(n), sum(amount)") == [(2, 14)]


def test_a_changed_specification_is_reported_until_a_snapshot(tmp_path):
    assert not warnings_after(tmp_path, row(1, amount=1), row(2, amount=2))
    assert "former specification" in warnings_after(tmp_path, where="amount > 1")
    assert not warnings_after(tmp_path, row(1, amount=1), row(2, amount=2), where="amount > 1")
    assert stored_rows(tmp_path, "SELECT sum(n), sum(amount)") == [(1, 2)]


def test_a_native_query_warns_of_a_divided_sketch(tmp_path):
    given = short(time="at", sketch_step="1h", measures={"n": "count", "users": "distinct(user)"})
    store(tmp_path, given, [sent({"at": NOON_MS, "user": "ann"})])

    def warnings(field, start):
        aggregations = [{"type": "hyperUnique", "name": "a", "fieldName": field}]
        query = {"dataSource": "clicks", "intervals": [f"2026-01-01T{start}Z/2027-01-01"], "aggregations": aggregations}
        return find_warnings(database, query)

    with Database(tmp_path) as database:
        assert "wholly or not at all" in warnings("users", "11:30")[0]
        assert warnings("users", "11:00") == warnings("n", "11:30") == []


def test_a_notice_about_a_column_concerns_only_those_that_read_it():
    causes = {"p.d.t:Amount": "converted", "p.d.t:note": "added", "p.d.other": "truncated"}
    [gap] = describe_gaps(causes, ["p.d.t"], columns_read(short(**GIVEN)))
    assert gap.endswith("converted")
    assert len(describe_gaps(causes, ["p.d.t"], columns_read(short(**GIVEN, dimensions="all")))) == 2


def test_a_sum_with_too_many_digits_for_a_double_is_reported(tmp_path):
    measures = {"amount": "sum(amount)"}
    assert "15 digits" in warnings_after(tmp_path, row(1, amount=2**64 - 1), measures=measures)
    assert not warnings_after(tmp_path, row(1, amount="10.50"), measures=measures)


def test_a_count_below_zero_is_reported(tmp_path):
    insert = Sent(b'{"op": "c", "after": {"amount": 1}}')
    delete = Sent(b'{"op": "d", "before": {"amount": 1}}')
    assert not warnings_after(tmp_path, insert)
    assert not warnings_after(tmp_path, delete)
    assert "below zero" in warnings_after(tmp_path, delete)
    assert "below zero" in warnings_after(tmp_path)
    assert not warnings_after(tmp_path, insert)
