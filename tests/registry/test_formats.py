"""Canonical texts, verdicts with their reasons, and schemas that are refused."""

import base64
import json
import random
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from corral.registry.errors import Code, RegistryError
from corral.registry.formats import protobuf
from corral.registry.formats.base import Source
from corral.registry.formats.parsing import compare, load, parse
from tests.support.random_schema_texts import avro_text, json_schema, protobuf_text


def parsed(kind, schema, *imports):
    return parse(Source(kind, schema if isinstance(schema, str) else json.dumps(schema), imports))


def record(name="R", **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def thing(is_open=True, **properties):
    return {"type": "object", "properties": properties, "additionalProperties": is_open}


def choice(values):
    return {"oneOf": [{"const": value} for value in values]}


def message(body):
    return f'syntax = "proto3"; message M {{ {body} }}'


def with_default(kind, default):
    return record() | {"fields": [{"name": "a", "type": kind, "default": default}]}


def ring(length, last):
    """Definitions of which each refers to the next one."""
    links = {f"d{n}": thing(next={"$ref": f"#/definitions/d{(n + 1) % length}"}) for n in range(length)}
    links[f"d{length - 1}"]["properties"]["value"] = last
    return {"$ref": "#/definitions/d0", "definitions": links}


TEXT, SELF = {"type": "string"}, {"$ref": "#"}
ENUM = {"type": "enum", "name": "x.E", "symbols": ["A"]}
EITHER = [{"type": "object", "required": [name]} for name in "ab"]
NOT_X = {"patternProperties": {"^(?!x)": TEXT}}


@pytest.mark.parametrize(
    ("kind", "reader", "writer", "problems"),
    [
        ("AVRO", record(a="long", next=["null", "R"]), record(a="int", b="int", next=["null", "R"]), []),
        ("AVRO", record(a=["null", record("S", b="int")]), record(a=record("S", b="long")), ["R.a.b TYPE_MISMATCH"]),
        ("AVRO", record(a="int"), record(), ["R.a READER_FIELD_MISSING_DEFAULT_VALUE"]),
        ("AVRO", record("n.New") | {"aliases": ["Old"]}, record("n.Old"), []),
        ("AVRO", ["null", "int", ENUM | {"name": "y.E"}], ["null", ENUM], ["union MISSING_UNION_BRANCH"]),
        ("AVRO", ["null", ENUM | {"name": "y.E"}], ["null", ENUM], []),
        ("JSON", {"oneOf": [TEXT, {"anyOf": [*EITHER, {"type": "null"}]}]}, {"oneOf": [{"anyOf": EITHER}]}, []),
        ("JSON", {"oneOf": EITHER}, {"anyOf": EITHER}, ["# COMBINED_TYPE_CHANGED"]),
        ("JSON", thing(False, a=TEXT) | NOT_X, thing(False) | NOT_X, []),
        ("JSON", thing(False, x={"type": "null"}) | NOT_X, thing(False) | NOT_X, []),
        ("JSON", thing(False, a={"type": "null"}) | NOT_X, thing(False) | NOT_X, ["#/properties/a TYPE_CHANGED"]),
        ("JSON", thing(False, a=TEXT, next=SELF), thing(False, next=SELF), []),
        ("JSON", thing(a=TEXT), thing(), ["#/properties/a PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"]),
        ("JSON", thing(False), thing(False, a=TEXT), ["#/properties/a PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"]),
        ("JSON", {"type": ["null", "string"], "maxLength": 2}, TEXT | {"maxLength": 3}, ["# MAX_LENGTH_DECREASED"]),
        ("JSON", '{"maximum": 1.79769313486232E+308}', {"maximum": 1e308}, []),
        ("JSON", {"maximum": 1e308}, '{"maximum": 1.79769313486232E+308}', ["# MAXIMUM_DECREASED"]),
        ("JSON", {"enum": [1]}, {"const": True}, ["# ENUM_ARRAY_NARROWED"]),
        ("JSON", choice(range(1501)), choice(range(1500)), []),
        (
            "PROTOBUF",
            message("oneof renamed { bool a = 1; } oneof p { bool c = 3; } bool d = 4;"),
            message("oneof o { bool a = 1; bool b = 2; } oneof p { bool c = 3; bool d = 4; }"),
            ["M.b ONEOF_FIELD_REMOVED"],
        ),
        (
            "PROTOBUF",
            message("int64 renamed = 1; map<string, string> m = 2; oneof o { bool a = 3; bool b = 4; }"),
            message("int32 n = 1; map<string, int32> m = 2; bool a = 3; bool b = 4; message Inner {}"),
            ["M.m.value FIELD_SCALAR_KIND_CHANGED", "M.o MULTIPLE_FIELDS_MOVED_TO_ONEOF", "M.Inner MESSAGE_REMOVED"],
        ),
    ],
)
def test_a_verdict_names_field_and_reason(kind, reader, writer, problems):
    reader, writer = parsed(kind, reader), parsed(kind, writer)
    assert [f"{problem.path} {problem.code}" for problem in compare(reader, writer)] == problems
    assert not compare(reader, reader)


@pytest.mark.parametrize(
    ("kind", "default", "fault"),
    [
        ("string", None, "default null is not a value of its type, string"),
        ("int", "0", "not a value"),
        ("int", 2**31, "not a value"),
        ("long", True, "not a value"),
        (["null", "int"], "null", "not a value of its type, null or int"),
        ({"type": "array", "items": "int"}, None, "not a value"),
        ({"type": "map", "values": "int"}, {"k": "v"}, "not a value"),
        (ENUM, "B", "not a value"),
        (record("S", b="int"), {}, "not a value"),
        ("R", {}, "not a value"),
        ([record("S", b="int"), "null"], None, "put its own branch first"),
        (["null", "int"], 0, None),
        (["string", "null"], None, None),
        ("double", "NaN", None),
        (record("S", b="int"), {"b": 1}, None),
    ],
)
def test_a_wrong_default_counts_only_where_the_reader_needs_it(kind, default, fault):
    reader = parsed("AVRO", with_default(kind, default))
    problems = compare(reader, parsed("AVRO", record()))
    assert [(problem.path, fault in problem.reason) for problem in problems] == ([("R.a", True)] if fault else [])
    assert not reader.objection
    assert not compare(reader, parsed("AVRO", record(a=kind, gone="int")))


@pytest.mark.parametrize("count", [50, pytest.param(3000, marks=pytest.mark.soak)])
@pytest.mark.parametrize("kind", ["AVRO", "JSON", "PROTOBUF"])
def test_every_schema_is_compatible_with_itself(kind, count):
    for seed in range(count):
        rng = random.Random(seed)
        if kind == "JSON":
            # The second pair has a change beside the equal part.
            part = json_schema(rng)
            pairs = [(part, part | {"description": "2"}), (thing(False, a=part, b=TEXT), thing(False, a=part))]
            texts = [[json.dumps(each) for each in pair] for pair in pairs[: 1 if '"#"' in json.dumps(part) else 2]]
        else:
            text = avro_text(seed, rng) if kind == "AVRO" else protobuf_text(rng)[0]
            texts = [[text, load(Source(kind, text)).normalized]]
        for reader, writer in texts:
            assert not compare(load(Source(kind, reader)), load(Source(kind, writer))), reader


def test_a_long_ring_of_definitions_is_compared():
    narrow, wide = (load(Source("JSON", json.dumps(ring(500, {"type": each})))) for each in ("integer", "number"))
    assert not compare(wide, narrow)
    (problem,) = compare(narrow, wide)
    assert (problem.code, problem.path[-17:], len(problem.path)) == ("TYPE_NARROWED", "/properties/value", 1000)


@pytest.mark.slow
def test_a_pattern_that_backtracks_is_stopped():
    patterns = {"patternProperties": {"^(?!x)(a+)+$": TEXT}}
    with pytest.raises(RegistryError, match="takes too long"):
        compare(parsed("JSON", thing(**{"a" * 60 + "!": TEXT}) | patterns), parsed("JSON", thing() | patterns))


@pytest.mark.parametrize(
    "text",
    [
        f"package {'.'.join(['p' * 1000] * 199)}; option (a) = {{ {' '.join(f'[k{n}]: 1' for n in range(100))} }};",
        f'edition = "2023"; option features = {{ [{"k" * 200_000}] {{ {" ".join(f"k{n}:1" for n in range(99))} }} }};',
        f"message M {{ extensions {', '.join(map(str, range(1, 100)))} [(a) = '{'v' * 20_000}']; }}",
    ],
    ids=["look-ups", "features", "ranges"],
)
def test_the_work_for_options_is_limited(text):
    with pytest.raises(RegistryError, match="full names and options have more than"):
        parsed("PROTOBUF", text)


def test_the_work_on_one_schema_holds_up_no_other(monkeypatch):
    first, second = (load(Source("PROTOBUF", message(f"bool at_once_{name} = 1;"))) for name in "ab")

    def print_both(tree):
        monkeypatch.undo()
        assert "at_once_b" in pool.submit(lambda: second.text).result(timeout=60)
        return protobuf.print_file(tree)

    monkeypatch.setattr(protobuf, "print_file", print_both)
    with ThreadPoolExecutor(1) as pool:
        assert "at_once_a" in first.text


def test_a_descriptor_lacks_only_the_imports_and_options_that_are_not_defined():
    field = (
        'string a = 1 [(validate.rules).string.min_len = 1, deprecated = true, (confluent.field_meta).doc = "kept"];'
    )
    schema = parsed("PROTOBUF", message(field) + 'import "validate/validate.proto"; option (scalapb.options) = {};')
    file = FileDescriptorProto.FromString(base64.b64decode(schema.formatted("serialized")))
    assert (file.dependency, file.HasField("options")) == (["confluent/meta.proto"], False)
    assert file.message_type[0].field[0].options.SerializeToString() == b"\x18\x01\x82\x44\x06\x0a\x04kept"


@pytest.mark.parametrize(
    ("body", "objection"),
    [
        ("google.protobuf.Timestamp at = 1;", "does not import"),
        ("int32 a = 1; int32 b = 1;", "cannot load"),
        ("reserved 1 to 3; int32 a = 3;", "reserved"),
        ("repeated string a = 1 [packed = true];", "packed"),
    ],
)
def test_a_stored_protobuf_schema_with_a_fault_is_served_and_can_be_followed(body, objection):
    stored = parsed("PROTOBUF", message(body))
    assert objection in stored.objection
    assert stored.formatted("serialized")
    assert not compare(parsed("PROTOBUF", message("")), stored)


def test_protobuf_survives_the_way_through_text_and_descriptor():
    text = r"""syntax = "proto2"; package a.b; import "confluent/meta.proto"; option java_package = "ä\"";
        message T {}
        message M {
            message T { optional .a.b.T outer = 1; }
            map<int32, T> by_id = 1;
            optional bytes raw = 2 [default = "\0\xff", json_name = "R", (confluent.field_meta) = {tags: ["x", "y"]}];
            repeated group G = 3 { required double d = 1 [default = -inf]; optional float f = 2 [default = 1e20]; }
            oneof pick { E e = 4; string s = 5; }
            message Last {}
            enum E { option allow_alias = true; A = 0; B = 0 [deprecated = true]; reserved 5 to max; }
            reserved 8, 10 to 12; reserved "old"; extensions 100 to max;
        }
        extend M { optional int32 more = 100; }
        service S { rpc T (stream .a.b.T) returns (M) { option deprecated = true; } }"""
    first = parsed("PROTOBUF", text)
    second = parsed("PROTOBUF", first.formatted("serialized"))
    assert (second.normalized, second.identity) == (first.normalized, first.identity)
    assert parsed("PROTOBUF", second.text).identity == first.identity
    assert "default = 1e20" in first.text


def test_the_text_of_a_descriptor_keeps_the_index_behind_a_group():
    file = FileDescriptorProto(message_type=[{"name": "M", "nested_type": [{"name": "G"}, {"name": "Inner"}]}])
    file.message_type[0].field.add(name="g", number=1, type="TYPE_GROUP", type_name=".M.G", label="LABEL_OPTIONAL")
    text = parsed("PROTOBUF", base64.b64encode(file.SerializeToString()).decode()).text
    assert ("group G" in text, parsed("PROTOBUF", text).indexes[0, 1]) == (True, "M.Inner")


def test_a_normalized_enum_with_a_negative_value_can_be_loaded():
    normalized = parsed("PROTOBUF", message("enum E { NONE = 0; LESS = -1; }")).normalized
    assert (normalized.index("LESS") < normalized.index("NONE"), parsed("PROTOBUF", normalized).objection) == (
        True,
        None,
    )


def test_the_explicit_map_entries_of_confluents_texts_are_maps():
    entry = "repeated .M.TagsEntry tags = 1; message TagsEntry {\n  option map_entry = true;\n"
    entry += "string key = 1; bool value = 2; }"
    assert "map<string, bool> tags = 1;" in parsed("PROTOBUF", message(entry)).normalized
    # Java finds the message of a record by counting those in the text.
    followed = parsed("PROTOBUF", message(entry + " message Inner {}"))
    assert re.findall(r"message (\w+)", followed.text) == ["M", "TagsEntry", "Inner"]
    assert re.findall(r"message (\w+)", followed.normalized) == ["M", "Inner"]


def test_the_lenient_policy_still_compares_the_values_of_maps():
    reader = parsed("JSON", thing(TEXT, a=TEXT))
    assert not compare(reader, parsed("JSON", thing()), True)
    assert compare(reader, parsed("JSON", thing({"type": "integer"}, a=TEXT)), True)


@pytest.mark.parametrize(
    "draft", ["draft-04/schema#", "draft-07/schema#", "draft/2019-09/schema", "draft/2020-12/schema"]
)
def test_a_stored_schema_need_not_satisfy_its_metaschema(draft):
    head = {"$schema": f"http{'' if '#' in draft else 's'}://json-schema.org/{draft}"}
    old, new = (parsed("JSON", head | thing(a={"required": ["b", "b"], "title": title})) for title in (None, ""))
    assert old.objection.startswith("#/properties/a/title")
    assert not new.objection
    assert not compare(new, old)


@pytest.mark.parametrize(
    ("kind", "schema"),
    [
        ("AVRO", ["int", "int"]),
        ("AVRO", record(a="Absent")),
        ("AVRO", record(a=ENUM, b=ENUM | {"symbols": ["B"]})),
        ("AVRO", '"int" /* open'),
        ("AVRO", '{"type": "int", "doc": "\\ud800"}'),
        pytest.param("AVRO", "[" * 100_000, id="deep"),
        pytest.param("JSON", '{"not":' * 200 + "{}" + "}" * 200, id="deep"),
        ("AVRO", record("n" * 2000 + ".R")),
        ("JSON", {"not": {"type": [{"n": number} for number in range(20_000)]}}),
        ("JSON", {"$id": "n" * 100_000 + "/", "allOf": [{"$id": "a"}] * 200}),
        ("JSON", {"$schema": []}),
        ("JSON", '{"maximum": 1e99999999999999999999}'),
        ("JSON", {"$ref": "file://FOLDER/other.json"}),
        ("PROTOBUF", 'import "FOLDER/other.proto";'),
        ("PROTOBUF", 'import "../../../../..FOLDER/other.proto";'),
        pytest.param(
            "PROTOBUF",
            message(f"message {'N' * 60_000} {{ message T {{}} {' '.join(f'T f{n} = {n};' for n in range(1, 300))} }}"),
            id="long names",
        ),
        ("PROTOBUF", base64.b64encode(b"\x22\x03\x0a\x01\xff").decode()),
        ("XML", "<a/>"),
    ],
)
def test_an_invalid_schema_is_refused_and_no_file_is_read(kind, schema, tmp_path):
    (tmp_path / "other.json").write_text("{}")
    (tmp_path / "other.proto").write_text(message(""))
    with pytest.raises(RegistryError) as refusal:
        parsed(kind, (schema if isinstance(schema, str) else json.dumps(schema)).replace("FOLDER", str(tmp_path)))
    assert refusal.value.code is Code.INVALID_SCHEMA
