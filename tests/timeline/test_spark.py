"""What needs no Spark server: refusals, addresses, and the text of statements."""

from __future__ import annotations

import re
import socket

import pytest
from click.testing import CliRunner

from corral.cli.timeline.command import timeline
from corral.timeline.engine import connect
from corral.timeline.iceberg.link import Link
from corral.timeline.spark.opening import open_database
from corral.timeline.spark.translation import disable_optimizers, translate
from corral.timeline.sql.errors import UnsupportedError
from corral.timeline.sql.statement import prepare, run
from tests.support.spark_queries import ODD_NAME, make_table
from tests.support.timeline_data import make_data_set


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    folder = tmp_path_factory.mktemp("data")
    make_table(folder, Link())
    make_data_set(folder, "plain", [{"__time": "2024-01-01T00:00:00Z", "n": 1}])
    return folder


@pytest.fixture(scope="module")
def port():
    """Refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.fixture(scope="module")
def database(home, port):
    with open_database(home, f"sc://127.0.0.1:{port}") as opened:
        yield opened


@pytest.mark.parametrize(
    ("sql", "named"),
    [
        ("SELECT n FROM plain", "the datasource plain, which is a folder"),
        ("SELECT COUNT(*) FROM t WHERE tags = 'a'", "the multi-value dimension tags"),
        ("SELECT COUNT(DISTINCT users) FROM t", "the sketch users"),
        ("SELECT COUNT(DISTINCT s) FROM t", "an approximate distinct count"),
        ("SELECT APPROX_QUANTILE(d, 0.5) FROM t", "approx_quantile"),
        ("SELECT REGEXP_LIKE(s, '^a+b') FROM t", "regexp_matches"),
        ("SELECT CAST(d AS VARCHAR) FROM t", "from DOUBLE to VARCHAR"),
        ("SELECT ARRAY_AGG(n) FROM t", "list"),
        ("SELECT TIMESTAMPDIFF(MONTH, __time, CURRENT_TIMESTAMP) FROM t", "the unit month"),
        ("SELECT SUM(n) OVER (ORDER BY id RANGE 1 PRECEDING) FROM t", "RANGE"),
        ("SELECT id FROM t WHERE (n, s) IN (SELECT id, s FROM t)", "several columns"),
        ("SELECT id FROM t ORDER BY id LIMIT 1000000000", "a LIMIT beyond row"),
        ("SELECT SUM(id) FROM (SELECT id FROM t ORDER BY s OFFSET 3)", "OFFSET without LIMIT"),
    ],
)
def test_what_might_differ_is_refused_by_name(database, sql, named):
    with pytest.raises(UnsupportedError, match=f"{named}.* is not supported on Spark; "):
        run(database, prepare(database, sql, now_ms=0))


def test_a_statement_without_a_datasource_needs_no_server(database):
    sql = "SELECT TABLE_NAME FROM INFORMATION_SCHEMA.TABLES WHERE TABLE_SCHEMA = 'druid' ORDER BY 1"
    with run(database, prepare(database, sql, now_ms=0)) as result:
        assert list(result) == [("plain",), ("t",)]


def test_names_and_strings_of_users_cannot_become_syntax(database):
    sql = f"""SELECT "{ODD_NAME}" AS "${{x}}`", '$1\\''${{y}}' FROM t WHERE s = $1"""
    with connect() as connection:
        disable_optimizers(connection)
        statement = translate(connection, sql, ["'; --\\"], {"t": database.manifest("t")})
    assert not re.search(r"[$\\`;]|--", statement.sql)
    assert all(text.hex() in statement.sql for text in (b"$1\\'${y}", b"'; --\\"))
    assert statement.columns[0] == "${x}`"


@pytest.mark.parametrize(
    ("address", "message"),
    [
        ("sc://127.0.0.1:{}/;token=hunter2", "Spark at 127.0.0.1:{} did not run the query"),
        ("sc://127.0.0.1:{}/;x-api-key=hunter2", "Spark at 127.0.0.1:{} did not run the query"),
        ("sc://127.0.0.1:{}/;token=hunter2==", "must be sc://HOST:PORT"),
        ("sc://127.0.0.1:{};token=hunter2", "sc://HOST:PORT/;"),
        ("sc://127.0.0.1:{}/?token=hunter2", "sc://HOST:PORT/;token=TOKEN"),
        ("sc://ann:hunter2@127.0.0.1:{}", "sc://HOST:PORT/;token=TOKEN"),
        ("http://127.0.0.1:{}/;token=hunter2", "must be sc://HOST:PORT"),
    ],
)
def test_messages_have_no_credentials(home, port, address, message):
    arguments = ["query", "--data-dir", str(home), "--spark", address.format(port), "SELECT n FROM t"]
    result = CliRunner().invoke(timeline, arguments, catch_exceptions=False)
    assert result.exit_code == 1
    assert message.format(port) in result.output
    assert "hunter2" not in result.output
