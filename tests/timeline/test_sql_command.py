"""``corral timeline query``."""

import json

import pytest
from click.testing import CliRunner

from corral.cli.timeline.query import query
from corral.timeline.columns import TIME
from tests.support.timeline_data import make_data_set

SQL = 'SELECT __time, region AS "Region", "count" FROM visits ORDER BY region'


@pytest.fixture
def ask(tmp_path):
    rows = [{TIME: f"2026-01-0{day}T00:00:00Z", "region": name, "count": day} for day, name in ((1, "a\nb"), (2, "ö"))]
    make_data_set(tmp_path, "visits", rows)
    return lambda *arguments, **options: CliRunner().invoke(query, ["--data-dir", str(tmp_path), *arguments], **options)


def test_forms_of_the_answer(ask):
    assert ask(SQL).stdout.splitlines() == [
        "__time                    Region  count",
        "2026-01-01T00:00:00.000Z  a\\nb        1",
        "2026-01-02T00:00:00.000Z  ö           2",
    ]
    assert ask("--csv", "-", input=SQL).stdout == (
        '__time,Region,count\n2026-01-01T00:00:00.000Z,"a\nb",1\n2026-01-02T00:00:00.000Z,ö,2\n'
    )
    answer = ask("--json", "--time-zone", "Asia/Tokyo", SQL)
    assert [json.loads(line) for line in answer.stdout.splitlines()] == [
        {"__time": "2026-01-01T09:00:00.000+09:00", "Region": "a\nb", "count": 1},
        {"__time": "2026-01-02T09:00:00.000+09:00", "Region": "ö", "count": 2},
    ]


@pytest.mark.parametrize(
    ("sql", "warning"),
    [
        ('SELECT BIT_AND("count") FROM visits', "BIT_AND"),
        ("SELECT EXTRACT(ISOYEAR FROM __time) FROM visits", "ISOYEAR"),
        ("SELECT TIME_EXTRACT(__time, 'isoyear') FROM visits", "ISOYEAR"),
        (f"SELECT * FROM ({SQL}) LIMIT 1", "Druid ignores the ORDER BY"),
        (f"WITH v AS ({SQL}) SELECT * FROM v LIMIT 1", "Druid ignores the ORDER BY"),
        (f"SELECT * FROM ({SQL} LIMIT 2) LIMIT 1", None),
        (f"SELECT COUNT(*) FROM ({SQL}) LIMIT 1", None),
    ],
)
def test_a_result_that_can_differ_from_druids_has_a_warning(ask, sql, warning):
    result = ask("--csv", sql)
    assert result.exit_code == 0
    assert result.stderr.startswith(f"Warning: {warning}") if warning else not result.stderr


def test_mistakes(ask, tmp_path):
    assert ask("SELECT regoin FROM visits").stderr == "Error: there is no column regoin; did you mean region?\n"
    assert "exclude each other" in ask("--csv", "--json", "SELECT 1").stderr
    missing = CliRunner().invoke(query, ["--data-dir", str(tmp_path / "no"), "SELECT 1"])
    assert "does not exist" in missing.stderr
