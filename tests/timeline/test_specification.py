"""Specifications of tasks: Druid's, and the short form."""

from __future__ import annotations

import copy
import json
import os
import subprocess
import sys

import pytest

from corral.timeline.columns import Column, ColumnType, Merge
from corral.timeline.errors import SpecificationError, TimelineError
from corral.timeline.expressions.periods import Period
from corral.timeline.specification.druid import read_druid
from corral.timeline.specification.files import read_file
from corral.timeline.specification.model import Function, Measure
from corral.timeline.specification.short import read_short

# The form of Druid's own tutorial, with the parts that people add.
DRUID = {
    "type": "kafka",
    "spec": {
        "dataSchema": {
            "dataSource": "metrics-kafka",
            "timestampSpec": {"column": "timestamp", "format": "auto"},
            "dimensionsSpec": {
                "dimensions": ["host", {"type": "long", "name": "port"}],
                "dimensionExclusions": ["value"],
            },
            "metricsSpec": [
                {"name": "count", "type": "count"},
                {"name": "value_sum", "fieldName": "value", "type": "doubleSum"},
                {"name": "users", "fieldName": "user", "type": "thetaSketch", "size": 16384},
                {
                    "type": "filtered",
                    "filter": {"type": "selector", "dimension": "host", "value": "a"},
                    "aggregator": {"name": "slow", "fieldName": "value", "type": "doubleMax"},
                },
            ],
            "granularitySpec": {"type": "uniform", "segmentGranularity": "HOUR", "queryGranularity": "MINUTE"},
            "transformSpec": {"transforms": [{"type": "expression", "name": "host", "expression": "lower(host)"}]},
        },
        "ioConfig": {
            "topic": "metrics",
            "inputFormat": {
                "type": "json",
                "flattenSpec": {
                    "useFieldDiscovery": True,
                    "fields": [{"type": "path", "name": "user", "expr": "$.client['the id'][0]"}],
                },
            },
            "consumerProperties": {
                "bootstrap.servers": "127.0.0.1:9092",
                "sasl.jaas.config": "secret",
                "ssl.key.password": {"type": "default", "password": "secret"},
            },
            "taskCount": 1,
            "taskDuration": "PT1H",
            "lateMessageRejectionPeriod": "P1D",
        },
        "tuningConfig": {"type": "kafka", "maxRowsPerSegment": 5000000, "maxParseExceptions": 7},
    },
}


def test_druid_is_accepted_as_it_is():
    given = read_druid(DRUID)
    assert given.warnings == ()
    assert (given.name, given.topics, given.unit, given.from_start) == ("metrics-kafka", ("metrics",), "hour", False)
    assert given.columns()[1:] == (
        Column("host", ColumnType.STRING),
        Column("port", ColumnType.LONG),
        Column("count", ColumnType.LONG, Merge.SUM),
        Column("value_sum", ColumnType.DOUBLE, Merge.SUM),
        Column("users", ColumnType.DISTINCT, Merge.STATE),
        Column("slow", ColumnType.DOUBLE, Merge.MAX),
    )
    assert given.paths == {"user": ("client", "the id", 0)}
    assert (given.late, given.errors_max) == (Period(days=1), 7)
    assert given.client["ssl.key.password"] == "secret"
    assert "secret" not in json.dumps(given.given)


def test_older_forms_are_accepted():
    new = DRUID["spec"]
    schema = {key: value for key, value in new["dataSchema"].items() if key not in ("timestampSpec", "dimensionsSpec")}
    parse = {"format": "json", "flattenSpec": new["ioConfig"]["inputFormat"]["flattenSpec"]}
    parse |= {name: new["dataSchema"][name] for name in ("timestampSpec", "dimensionsSpec")}
    schema["parser"] = {"type": "string", "parseSpec": parse}
    source = {key: value for key, value in new["ioConfig"].items() if key != "inputFormat"}
    old = {"type": "kafka", "dataSchema": schema, "ioConfig": source, "tuningConfig": new["tuningConfig"]}
    first, second = read_druid(DRUID), read_druid(old)
    assert second.warnings == ()
    assert (second.columns(), second.paths, second.format) == (first.columns(), first.paths, first.format)


def change(place, value):
    """DRUID with another value at a place such as ``spec.ioConfig.topic``."""
    changed = copy.deepcopy(DRUID)
    *steps, last = place.split(".")
    inner = changed
    for step in steps:
        inner = inner[int(step) if step.isdigit() else step]
    inner[int(last) if last.isdigit() else last] = value
    return changed


@pytest.mark.parametrize(
    ("changed", "value", "place"),
    [
        ("type", "kinesis", "type"),
        ("spec.ioConfig.topic", None, "spec.ioConfig.topic"),
        ("spec.ioConfig.topic", 5, "spec.ioConfig.topic"),
        ("spec.ioConfig.inputFormat", {"type": "orc"}, "spec.ioConfig.inputFormat.type"),
        (
            "spec.ioConfig.inputFormat.flattenSpec.fields.0",
            {"type": "jq", "name": "a", "expr": ".a"},
            "spec.ioConfig.inputFormat.flattenSpec.fields[0].type",
        ),
        (
            "spec.ioConfig.inputFormat.flattenSpec.fields.0.expr",
            "$.a[?(@.b > 1)]",
            "spec.ioConfig.inputFormat.flattenSpec.fields[0].expr",
        ),
        ("spec.dataSchema.metricsSpec.1.type", "javascript", "spec.dataSchema.metricsSpec[1].type"),
        ("spec.dataSchema.metricsSpec.1.name", "host", "spec.dataSchema"),
        (
            "spec.dataSchema.granularitySpec.queryGranularity",
            "fortnight",
            "spec.dataSchema.granularitySpec.queryGranularity",
        ),
        ("spec.dataSchema.timestampSpec.format", "yyyy-QQ", "spec.dataSchema.timestampSpec.format"),
        ("spec.ioConfig.lateMessageRejectionPeriod", "1 day", "spec.ioConfig.lateMessageRejectionPeriod"),
    ],
)
def test_a_mistake_is_named_with_its_place(changed, value, place):
    with pytest.raises(SpecificationError) as caught:
        read_druid(change(changed, value))
    assert caught.value.place == place


def test_unknown_fields_are_named():
    given = read_druid(change("spec.ioConfig.taskColour", "red"))
    assert given.warnings == ("spec.ioConfig.taskColour is not known, and has no effect",)


SHORT = """
topic = "clicks"
servers = "127.0.0.1:9092"
time = { field = "at", zone = "Europe/Zurich" }
step = "5m"
sketch_step = "1h"
retention = "90d"
dimensions = ["region", { name = "country", field = "user.country" }]
where = "status < 500"

[measures]
clicks = "count"
bytes = "sum(response.size) as long"
users = "distinct(user.id)"
slow = "count where duration > 1"
"""


def test_the_short_form(tmp_path):
    path = tmp_path / "clicks.toml"
    path.write_text(SHORT)
    given = read_file(path)
    assert given.warnings == ()
    assert (given.name, given.topics, given.from_start) == ("clicks", ("clicks",), True)
    assert given.client == {"bootstrap.servers": "127.0.0.1:9092"}
    assert (given.step.period, given.sketch_step.period) == (
        Period(milliseconds=300_000),
        Period(milliseconds=3_600_000),
    )
    assert given.paths == {
        "country": ("user", "country"),
        "response.size": ("response", "size"),
        "user.id": ("user", "id"),
    }
    assert given.measures == (
        Measure("clicks", Function.COUNT),
        Measure("bytes", Function.SUM, "response.size", ColumnType.LONG),
        Measure("users", Function.DISTINCT, "user.id", ColumnType.DISTINCT),
        Measure("slow", Function.COUNT, condition={"type": "expression", "expression": "duration > 1"}),
    )


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('topic = ""\nstep = "5 parsecs"', "step: '5 parsecs' is not a length of time"),
        ('topic = "a"\nstep = "0m"', "step: must be longer than nothing"),
        ('topic = "a"\nformat = "avro"', "format: avro needs more"),
        ('topic = "a"\nformat = "xml"', "format: 'xml' is not supported; there are json, csv"),
        ('topic = "a"\nmeasures = { a = "median(b)" }', "measures.a: 'median' is not supported; there are count, sum"),
        ('topic = "a"\nmeasures = { a = "sum" }', "measures.a: sum needs a field"),
        ('topic = "a"\ndimensions = ["x"]\nmeasures = { X = "count" }', "two columns are called X"),
        ('servers = "a:1"', "topic: is missing"),
        ("topic = ", "Invalid value"),
    ],
)
def test_mistakes_in_the_short_form(tmp_path, line, message):
    path = tmp_path / "a.toml"
    path.write_text(line)
    with pytest.raises(TimelineError) as caught:
        read_file(path)
    assert message in str(caught.value)
    assert str(path) in str(caught.value)


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("a.YML", "topic: a\nstep: 1h", None),
        ("a.yaml", "topic: a\n\tstep: 1h", r"a\.yaml: line 2: found character"),
        ("a.toml", "\n", r"a\.toml is empty"),
        ("a.toml", "topic = 'a'\ndimensions = ['']", "a column needs a name"),
    ],
)
def test_names_and_mistakes_of_files(tmp_path, name, text, message):
    path = tmp_path / name
    path.write_text(text)
    if message is None:
        assert read_file(path).topics == ("a",)
    else:
        with pytest.raises(TimelineError, match=message):
            read_file(path)


def test_a_terminal_without_unicode(tmp_path):
    path = tmp_path / "a.toml"
    path.write_text('topic = "a"\ndimensions = ["größe"]', encoding="utf-8")
    command = [sys.executable, "-m", "corral", "timeline", "check", str(path)]
    done = subprocess.run(command, env={**os.environ, "PYTHONIOENCODING": "ascii"}, capture_output=True, check=True)
    assert rb"gr\xf6\xdfe" in done.stdout


def test_unknown_fields_of_the_short_form(tmp_path):
    with pytest.raises(SpecificationError, match=r"dimension: is not known; did you mean dimensions\?"):
        read_short({"topic": "a", "dimension": ["red"]}, tmp_path)


def test_settings_from_the_environment(monkeypatch):
    monkeypatch.setenv("KAFKA_LOGIN", "secret")
    provider = {"type": "environment", "variables": {"sasl.jaas.config": "KAFKA_LOGIN"}}
    properties = {"bootstrap.servers": "127.0.0.1:9092", "druid.dynamic.config.provider": provider}
    given = read_druid(change("spec.ioConfig.consumerProperties", properties))
    assert given.client == {"bootstrap.servers": "127.0.0.1:9092", "sasl.jaas.config": "secret"}
    monkeypatch.delenv("KAFKA_LOGIN")
    with pytest.raises(SpecificationError, match="the variable KAFKA_LOGIN is not in the environment"):
        read_druid(change("spec.ioConfig.consumerProperties", properties))


def test_protobuf_in_an_old_parser():
    parser = {
        "type": "protobuf",
        "descriptor": "file:///a.desc",
        "protoMessageType": "A",
        "parseSpec": {"format": "json"},
    }
    given = read_druid(
        {
            "type": "kafka",
            "dataSchema": {"dataSource": "a", "parser": parser},
            "ioConfig": {"topic": "a", "consumerProperties": {"bootstrap.servers": "127.0.0.1:9092"}},
        }
    )
    assert given.warnings == ()
    assert given.format.kind == "protobuf"
    assert given.format.options["descriptor"] == "file:///a.desc"
