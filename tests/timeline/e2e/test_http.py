"""The server as clients of Apache Druid use it: pydruid, SQLAlchemy, Superset, and Grafana's plugin."""

from __future__ import annotations

import json
import ssl
import sys
import threading
import time
import urllib.request
import warnings

import pytest
import requests
import sqlalchemy
from pydruid.client import PyDruid
from pydruid.db import connect, exceptions

from corral.system.http.users import Role, make_user
from corral.system.settings.errors import ConfigError
from corral.timeline import manifest
from corral.timeline.columns import TIME
from corral.timeline.errors import ChangeRefusedError
from corral.timeline.http.server import TimelineServer
from corral.timeline.tasks.supervisors import FILE, Supervisors
from tests.support.certificates import client_context, write_pem
from tests.support.kept_memory import without_collector
from tests.support.timeline_data import make_data_set

MIB = 1 << 20
ROWS = [
    {TIME: f"2026-01-01T{hour:02}:30:00Z", "region": region, "count": hour + 1, "price": hour / 2}
    for hour in range(4)
    for region in ("north", "it's \\", None)
]
ENDLESS = f"SELECT COUNT(*) FROM {', '.join(f'visits {alias}' for alias in 'abcdefghijklm')}"
LONG = ENDLESS.replace("COUNT(*)", "a.region, b.region AS other")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    make_data_set(home, "visits", ROWS)
    specification = {"type": "kafka", "spec": {"ioConfig": {"topic": "visits"}}}
    described = manifest.read(home / "visits").changed(specification=specification, offsets={"visits": {0: 12}})
    manifest.write(home / "visits", described)
    with TimelineServer(home, port=0) as started:
        yield started


def ask(server, query, **fields):
    return requests.post(f"{server.url}/druid/v2/sql/", json={"query": query} | fields, timeout=60)


@pytest.mark.parametrize(
    ("query_id", "header"), [("größe 1/2", "größe 1/2"), ("я", "%D1%8F"), ("a\nb", "a%0Ab"), ("a ", "a%20")]
)
def test_a_query_may_have_any_id(server, query_id, header):
    assert ask(server, "SELECT 1", context={"sqlQueryId": query_id}).headers["X-Druid-SQL-Query-Id"] == header
    native = {"queryType": "timeBoundary", "dataSource": "visits", "context": {"queryId": query_id}}
    assert requests.post(f"{server.url}/druid/v2", json=native, timeout=60).headers["X-Druid-Query-Id"] == header


def test_huge_numbers_and_half_characters_are_errors_of_the_client(server):
    response = ask(server, "SELECT 1", context={"timeout": 10**400})
    assert (response.status_code, "too large" in response.json()["errorMessage"]) == (400, True)
    assert ask(server, "SELECT ?", parameters=[{"type": "\ud800", "value": 1}]).json()["persona"] == "USER"


@pytest.mark.parametrize(
    "fields",
    [
        {"dataSource": "x" * 5000},
        {"dataSource": "\ud800"},
        {"limitSpec": {"type": ["default"]}},
        {"postAggregations": [{"type": "thetaSketchEstimate", "name": "p", "field": {"type": []}}]},
    ],
)
def test_odd_fields_of_a_native_query_are_errors_of_the_client(server, fields):
    query = {"queryType": "groupBy", "dataSource": "visits", "intervals": ["2000/2100"], "granularity": "all"}
    query |= {"dimensions": ["region"]}
    assert requests.post(f"{server.url}/druid/v2", json=query, timeout=60).status_code == 200
    assert requests.post(f"{server.url}/druid/v2", json=query | fields, timeout=60).status_code in (400, 404)


def test_a_refused_query_is_freed_at_once(server):
    with without_collector() as kept_bytes:
        for _ in range(8):
            assert ask(server, "SELECT '", padding="x" * MIB).status_code == 400
        assert kept_bytes() < 8 * MIB


def test_large_statements_do_not_pile_up(server, monkeypatch):
    monkeypatch.setattr("corral.system.http.web_server._UNCOLLECTED_BYTES_MAX", 2 * MIB)
    with without_collector() as kept_bytes:
        for _ in range(16):
            assert ask(server, f"SELECT regoin FROM visits WHERE region = '{'x' * MIB}'").status_code == 400
        assert kept_bytes() < 10 * MIB


def test_pydruid_reads_rows(server):
    sql = 'SELECT region, SUM("count") AS total FROM visits WHERE region <> %(skipped)s GROUP BY 1 ORDER BY 1'
    for header in (True, False):
        cursor = connect("127.0.0.1", server.port, header=header).cursor()
        assert cursor.execute(sql, {"skipped": "x"}).fetchall() == [("it's \\", 10), ("north", 10)]
        assert [column[0] for column in cursor.description] == ["region", "total"]
    with pytest.raises(exceptions.ProgrammingError, match=r"Plan validation failed .*no column regoin"):
        cursor.execute("SELECT regoin FROM visits")


def test_sqlalchemy_finds_the_columns(server):
    with warnings.catch_warnings():
        # pydruid was written for an older SQLAlchemy.
        warnings.simplefilter("ignore")
        engine = sqlalchemy.create_engine(f"druid://127.0.0.1:{server.port}/druid/v2/sql?header=true")
        inspector = sqlalchemy.inspect(engine)
        assert "druid" in inspector.get_schema_names()
        assert "visits" in inspector.get_table_names()
        columns = {column["name"]: str(column["type"]) for column in inspector.get_columns("visits")}
        assert columns == {TIME: "TIMESTAMP", "region": "VARCHAR", "count": "BIGINT", "price": "FLOAT"}
        table = sqlalchemy.Table("visits", sqlalchemy.MetaData(), autoload_with=engine)
        total = sqlalchemy.func.sum(table.c["count"]).label("total")
        with engine.connect() as connection:
            statement = sqlalchemy.select(table.c.region, total).where(table.c.region == "north")
            assert connection.execute(statement.group_by(table.c.region).order_by(total)).all() == [("north", 10)]
            assert connection.execute(statement.having(total > 99).group_by(table.c.region)).all() == []


# As Superset's engine for Druid writes them.
SUPERSET_GRAINS = {
    "FLOOR({0} TO SECOND)": "2026-01-01T01:30:00.000Z",
    "TIME_FLOOR(CAST({0} AS TIMESTAMP), 'PT5S')": "2026-01-01T01:30:00.000Z",
    "TIME_FLOOR({0}, 'PT6H')": "2026-01-01T00:00:00.000Z",
    "TIME_FLOOR(CAST({0} AS TIMESTAMP), 'P1W')": "2025-12-29T00:00:00.000Z",
    "TIME_FLOOR({0}, 'P3M')": "2026-01-01T00:00:00.000Z",
    "TIMESTAMPADD(DAY, 5, FLOOR(TIMESTAMPADD(DAY, 1, {0}) TO WEEK))": "2026-01-03T00:00:00.000Z",
    "TIME_SHIFT(TIME_FLOOR(TIME_SHIFT({0}, 'P1D', 1), 'P1W'), 'P1D', -1)": "2025-12-28T00:00:00.000Z",
}


def test_superset_draws_a_chart(server):
    found = {}
    for grain in SUPERSET_GRAINS:
        time = grain.format('"__time"')
        sql = f"""SELECT {time} AS "__timestamp", "region" AS "region", SUM("count") AS "SUM(count)"
            FROM "druid"."visits" JOIN (SELECT "region" AS "region__", SUM("count") AS "mme_inner__"
            FROM "druid"."visits" WHERE "__time" >= TIME_PARSE('2026-01-01T01:00:00') GROUP BY "region"
            ORDER BY "mme_inner__" DESC LIMIT 10)
            AS "anon_1" ON "region" = "region__" WHERE "__time" >= TIME_PARSE('2026-01-01T01:00:00') AND "__time" <
            TIME_PARSE('2026-01-01T02:00:00') GROUP BY "region", {time} ORDER BY "SUM(count)" DESC LIMIT 10000"""
        rows = connect("127.0.0.1", server.port).cursor().execute(sql).fetchall()
        assert {(row[1], row[2]) for row in rows} == {("north", 2), ("it's \\", 2)}
        found[grain] = rows[0][0]
    assert found == SUPERSET_GRAINS


def test_grafana_draws_a_chart(server):
    status = requests.get(f"{server.url}/status", timeout=60).json()
    assert all(isinstance(value, int) for value in status["memory"].values())
    assert status["modules"] == []
    sql = """SELECT TIME_FLOOR("__time", 'PT1H') AS "time", SUM("count") AS "events" FROM "visits" WHERE "__time"
        BETWEEN '2026-01-01T01:00:00.000Z' AND '2026-01-01T02:59:59.000Z' GROUP BY 1 ORDER BY 1"""
    fields = {"queryType": "sql", "resultFormat": "array", "header": True, "context": {"grafanaOrgId": 1}}
    answer = ask(server, sql, **fields)
    assert answer.json() == [["time", "events"], ["2026-01-01T01:00:00.000Z", 6], ["2026-01-01T02:00:00.000Z", 9]]
    native = {
        "queryType": "timeseries",
        "dataSource": {"type": "table", "name": "visits"},
        "intervals": {"type": "intervals", "intervals": ["2026-01-01T01:00:00.000Z/2026-01-01T03:00:00.000Z"]},
        "granularity": "hour",
        "aggregations": [{"type": "longSum", "name": "events", "fieldName": "count"}],
    }
    answer = requests.post(f"{server.url}/druid/v2", json=native, timeout=60)
    assert [row["result"]["events"] for row in answer.json()] == [6, 9]
    assert answer.headers["X-Druid-Query-Id"]


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="pydruid passes an argument that urlopen has no more")
def test_pydruid_sends_native_queries(server):
    client = PyDruid(server.url, "druid/v2")
    query = client.time_boundary(datasource="visits")
    assert query.result[0]["result"]["maxTime"] == "2026-01-01T03:30:00.000Z"


HEADERS = {"header": True, "typesHeader": True, "sqlTypesHeader": True}
TYPES = '"t":{"type":"LONG","sqlType":"TIMESTAMP"},"r":{"type":"STRING","sqlType":"VARCHAR"}'
NAMES = '["t","r","n"]\n["LONG","STRING","LONG"]\n["TIMESTAMP","VARCHAR","BIGINT"]'
FORMATS = {
    "object": '[{TYPES,"n":{"type":"LONG","sqlType":"BIGINT"}},{"t":"2026-01-01T00:30:00.000Z","r":null,"n":1}]\n',
    "array": f'[{NAMES},["2026-01-01T00:30:00.000Z",null,1]]\n'.replace("\n[", ",["),
    "objectLines": (
        '{TYPES,"n":{"type":"LONG","sqlType":"BIGINT"}}\n{"t":"2026-01-01T00:30:00.000Z","r":null,"n":1}\n\n'
    ),
    "arrayLines": f'{NAMES}\n["2026-01-01T00:30:00.000Z",null,1]\n\n',
    "CSV": "t,r,n\nLONG,STRING,LONG\nTIMESTAMP,VARCHAR,BIGINT\n2026-01-01T00:30:00.000Z,,1\n\n",
}


def test_result_formats(server):
    sql = 'SELECT __time AS t, region AS r, "count" AS n FROM visits WHERE region IS NULL ORDER BY 1 LIMIT 1'
    answers = {name: ask(server, sql, resultFormat=name, **HEADERS) for name in FORMATS}
    assert {name: answer.text for name, answer in answers.items()} == {
        name: text.replace("TYPES", TYPES) for name, text in FORMATS.items()
    }
    assert answers["CSV"].headers["content-type"].startswith("text/csv")
    assert answers["array"].headers["X-Druid-SQL-Header-Included"] == "yes"
    plain = requests.post(
        f"{server.url}/druid/v2/sql", data="SELECT 1 AS a", headers={"content-type": "text/plain"}, timeout=60
    )
    assert plain.text == '[{"a":1}]\n'
    assert "X-Druid-Response-Context" not in plain.headers
    assert "BIT_AND" in ask(server, "SELECT BIT_AND(1)").headers["X-Druid-Response-Context"]
    column = {"name": "year", "expression": "timestamp_extract(__time, 'ISOYEAR')"}
    scan = {"queryType": "scan", "dataSource": "visits", "virtualColumns": [column], "columns": ["year"]}
    native = requests.post(f"{server.url}/druid/v2", json=scan, timeout=60)
    assert "ISOYEAR" in native.headers["X-Druid-Response-Context"]


def test_values_that_json_does_not_have(server):
    sql = "SELECT 1 / 0e0 AS a, ARRAY['x', 'y'] AS b, CURRENT_DATE = CURRENT_DATE AS c, TIMESTAMP '2026-07-01' AS d"
    assert ask(server, sql).json() == [{"a": "Infinity", "b": '["x","y"]', "c": True, "d": "2026-07-01T00:00:00.000Z"}]
    context = {"sqlStringifyArrays": False, "sqlTimeZone": "Europe/Zurich"}
    assert ask(server, sql, context=context, resultFormat="array").json() == [
        ["Infinity", ["x", "y"], True, "2026-07-01T00:00:00.000+02:00"]
    ]


@pytest.mark.parametrize(
    ("fields", "status", "error"),
    [
        ({"query": "SELECT 1 +"}, 400, "SQL parse failed"),
        ({"query": "SELECT nothing FROM visits"}, 400, "Plan validation failed"),
        ({"query": "SELECT region, COUNT(*) FROM visits"}, 400, "Plan validation failed"),
        ({"query": "SELECT ?", "parameters": [{"type": "BIGINT", "value": "x"}]}, 400, "Plan validation failed"),
        ({"query": "SELECT 1", "resultFormat": "xml"}, 400, "Plan validation failed"),
        ({"query": "SELECT 1", "typesHeader": True}, 400, "Plan validation failed"),
        ({"query": "DROP TABLE visits"}, 501, "Unsupported operation"),
        ({"query": ENDLESS, "context": {"timeout": 50}}, 504, "Query timeout"),
        ({"sql": "SELECT 1"}, 400, "Json parse failed"),
    ],
)
def test_errors(server, fields, status, error):
    answer = requests.post(f"{server.url}/druid/v2/sql", json=fields, timeout=60)
    body = answer.json()
    assert (answer.status_code, body["error"]) == (status, error)
    assert body["errorMessage"]
    assert body["errorCode"] == "legacyQueryException"


def test_a_query_is_cancelled(server):
    answers = []
    context = {"sqlQueryId": "endless"}
    thread = threading.Thread(target=lambda: answers.append(ask(server, ENDLESS, context=context)))
    thread.start()
    address = f"{server.url}/druid/v2/sql/endless"
    while thread.is_alive():
        requests.delete(address, timeout=60)
        thread.join(0.05)
    assert answers[0].json()["error"] == "Query cancelled"
    assert requests.delete(address, timeout=60).status_code == 404


def test_a_long_answer_is_streamed_and_shows_that_it_is_cut(server):
    fields = {"query": LONG, "context": {"sqlQueryId": "long"}}
    with requests.post(f"{server.url}/druid/v2/sql", json=fields, stream=True, timeout=60) as answer:
        pieces = answer.iter_content(10_000)
        assert next(pieces).startswith(b'[{"region":')
        assert requests.delete(f"{server.url}/druid/v2/sql/long", timeout=60).status_code == 202
        with pytest.raises(requests.exceptions.ChunkedEncodingError):
            for _ in pieces:
                pass


def test_a_query_ends_when_its_client_leaves(server):
    for sql, started in ((ENDLESS, False), (LONG, True)):
        fields = {"query": sql, "context": {"sqlQueryId": "left"}}
        if started:
            requests.post(f"{server.url}/druid/v2/sql", json=fields, stream=True, timeout=60).close()
        else:
            with pytest.raises(requests.exceptions.ReadTimeout):
                requests.post(f"{server.url}/druid/v2/sql", json=fields, timeout=(60, 0.3))
        while server.database.is_running("left"):
            threading.Event().wait(0.02)


def test_descriptions(server):
    def get(path):
        return requests.get(server.url + path, timeout=60).json()

    assert "/druid/v2/sql" in get("/")["message"]
    assert get("/status/health") is True
    assert get("/druid/v2/datasources/") == ["visits"]
    assert get("/druid/v2/datasources/visits") == {"dimensions": ["region"], "metrics": ["count", "price"]}
    assert get("/druid/coordinator/v1/datasources") == ["visits"]
    [described] = get("/druid/coordinator/v1/datasources?simple")
    assert described["properties"]["segments"]["minTime"] == "2026-01-01T00:00:00.000Z"
    assert get("/druid/indexer/v1/supervisor") == ["visits"]
    assert get("/druid/indexer/v1/supervisor?state=true")[0]["state"] == "SUSPENDED"
    assert get("/druid/indexer/v1/supervisor/visits/health") == {"healthy": True}
    assert get("/druid/indexer/v1/supervisor/visits/status")["payload"]["latestOffsets"] == {"0": 12}
    assert get("/druid/indexer/v1/supervisor/nothing")["category"] == "NOT_FOUND"
    assert requests.post(f"{server.url}/druid/indexer/v1/supervisor", json={}, timeout=60).status_code == 501


SUPERVISORS = "/druid/indexer/v1/supervisor"


def specification(**changes):
    """One that needs no broker, because it is suspended."""
    source = {
        "topic": "clicks",
        "inputFormat": {"type": "json"},
        "consumerProperties": {
            "bootstrap.servers": "127.0.0.1:1",
            "sasl.jaas.config": 'x.PlainLoginModule required username="a" password="hidden-1";',
            "ssl.key.password": {"type": "default", "password": "hidden-2"},
        },
    }
    schema = {
        "dataSource": "clicks",
        "timestampSpec": {"column": "at"},
        "dimensionsSpec": {"dimensions": ["region"]},
        "metricsSpec": [{"type": "count", "name": "clicks"}],
    }
    spec = {"dataSchema": schema | changes, "ioConfig": source, "tuningConfig": {"type": "kafka"}}
    return {"type": "kafka", "spec": spec, "suspended": True}


def test_a_specification_is_submitted(tmp_path):
    make_data_set(tmp_path, "visits", ROWS)

    def ask(path="", given=None, method="POST", **more):
        answer = requests.request(method, f"{server.url}{SUPERVISORS}{path}", json=given, timeout=60, **more)
        return answer.status_code, answer.json()

    def refusal(given, **more):
        status, body = ask(given=given, **more)
        return status, body["errorMessage"]

    with (
        Supervisors(tmp_path, lambda _: {}) as supervisors,
        TimelineServer(tmp_path, port=0, supervisors=supervisors) as server,
    ):
        assert ask(given=specification()) == (200, {"id": "clicks"})
        assert ask(method="GET") == (200, ["clicks"])
        assert requests.get(f"{server.url}/druid/v2/datasources/clicks", timeout=60).json()["metrics"] == ["clicks"]
        _, shown = ask("/clicks", method="GET")
        assert "hidden" not in json.dumps([shown, ask("?full", method="GET"), ask("/history", method="GET")])
        assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o600
        assert refusal(shown)[1].startswith("spec.ioConfig.consumerProperties.sasl.jaas.config: *** stands for")

        for wrong, reason in (
            ({}, "spec: is missing"),
            (specification(dataSource=None), "spec.dataSchema.dataSource: is missing"),
            (specification(dataSource="../clicks"), "cannot be the name of a datasource"),
            (specification(metricsSpec=[{"type": "average", "name": "a"}]), "metricsSpec[0].type: 'average' is not"),
            (specification(metricsSpec=[{"type": "count", "name": "region"}]), "two columns are called region"),
            (specification(dimensionsSpec={"dimensions": ["clicks"]}, metricsSpec=[]), "clicks: is a sum"),
            (specification(transformSpec={"filter": {"type": "no such"}}), "no such"),
            (
                specification(
                    transformSpec={"transforms": [{"type": "expression", "name": "a", "expression": "lowr(b)"}]}
                ),
                "lowr",
            ),
            (specification() | {"id": "other"}, "the supervisor clicks fills clicks already"),
            (specification() | {"id": "a/b"}, "id: 'a/b' has a slash"),
        ):
            status, message = refusal(wrong)
            assert status == 400
            assert reason in message
        assert refusal(specification(), headers={"Origin": "http://other.example"})[0] == 403
        plain = requests.post(server.url + SUPERVISORS, data=json.dumps(specification()), timeout=60)
        assert plain.status_code == 415

        assert ask("/clicks/suspend")[1]["errorMessage"] == "[clicks] is already suspended"
        assert ask("/nothing/suspend")[0] == 404
        wanted = {"partitions": {"type": "end", "stream": "clicks", "partitionOffsetMap": {"0": 7}}}
        assert ask("/clicks/resetOffsets", wanted) == (200, {"id": "clicks"})
        assert ask("/clicks/status", method="GET")[1]["payload"]["latestOffsets"] == {"0": 7}
        assert ask("/clicks/reset")[0] == 200
        assert ask("/clicks/status", method="GET")[1]["payload"]["latestOffsets"] == {}

        assert ask("/clicks/terminate") == (200, {"id": "clicks"})
        for name in ("clicks", "orders"):
            assert ask(given=specification(dataSource=name) | {"id": "own"}) == (200, {"id": "own"})
            assert ask(method="GET") == (200, ["own"])
        assert ask("/own/status", method="GET")[1]["payload"]["dataSource"] == "orders"
        assert ask("/terminateAll") == (200, {"status": "success"})
        assert ask(method="GET") == (200, [])
        assert "clicks" in server.database.names()


def test_another_server_takes_over_the_tasks(tmp_path):
    with Supervisors(tmp_path, lambda _: {}) as second:
        with Supervisors(tmp_path, lambda _: {}) as first:
            first.submit(specification())
            with pytest.raises(ChangeRefusedError, match="another server runs the tasks"):
                second.submit(specification())
        limit = time.monotonic() + 60
        while not list(second):
            assert time.monotonic() < limit
            time.sleep(0.05)
        assert [(each.name, each.state) for each in second] == [("clicks", "SUSPENDED")]


def test_passwords_and_certificates(tmp_path):
    make_data_set(tmp_path / "home", "visits", ROWS)
    users = tmp_path / "users"
    known = (make_user("ann", Role.VIEWER, "secret"), make_user("olga", Role.OPERATOR, "secret"))
    users.write_text("\n".join(user.line for user in known))
    pem = write_pem(tmp_path / "server.pem", "CN=server")
    with TimelineServer(tmp_path / "home", port=0, users=users, certificate=pem, key=pem) as server:
        client_context(tmp_path)
        trusted = str(tmp_path / "client-trusts.pem")
        options = {"scheme": "https", "ssl_verify_cert": trusted}
        for _ in range(2):
            cursor = connect("127.0.0.1", server.port, user="ann", password="secret", **options).cursor()
            assert cursor.execute("SELECT COUNT(*) AS n FROM visits").fetchall() == [(len(ROWS),)]
        for name, password in (("ann", "wrong"), ("bob", "secret"), (None, None)):
            cursor = connect("127.0.0.1", server.port, user=name, password=password, **options).cursor()
            with pytest.raises(exceptions.ProgrammingError, match="UNAUTHORIZED"):
                cursor.execute("SELECT 1")
        context = ssl.create_default_context(cafile=trusted)
        with urllib.request.urlopen(f"{server.url}/status/health", context=context, timeout=60) as answer:
            assert json.load(answer) is True
        address = f"{server.url}/druid/indexer/v1/supervisor"
        for auth, category in (
            (None, "UNAUTHORIZED"),
            (("ann", "secret"), "FORBIDDEN"),
            (("olga", "secret"), "UNSUPPORTED"),
        ):
            answer = requests.post(address, auth=auth, verify=trusted, timeout=60)
            assert answer.json()["category"] == category


def test_a_server_that_cannot_start(server, tmp_path):
    with pytest.raises(OSError, match="in use"):
        TimelineServer(tmp_path, port=server.port).start()
    broken = tmp_path / "broken.pem"
    broken.write_text("")
    with pytest.raises(ConfigError, match="certificate"):
        TimelineServer(tmp_path, port=0, certificate=broken, key=broken).start()
