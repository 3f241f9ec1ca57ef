"""Schemas get the texts, and so the GUIDs, of Confluent's registry, and still find those that releases have stored.

For each input, stored_texts.json has the canonical and the normalized text of Confluent's Schema Registry 8.2.0, and
those of the release 3430eaf4 unless it refused the input.
"""

import base64
import itertools
import json
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import protoc

from corral.registry.formats.base import Source
from corral.registry.formats.parsing import compare, is_equivalent, parse
from corral.schemas.kinds import make_avro, make_protobuf
from tests.support.registrar import MemoryRegistry

CASES = json.loads(Path(__file__).with_name("stored_texts.json").read_text("utf-8"))
RELEASED = [case for case in CASES if case["released"]]


def name_of(case):
    return case["name"]


@pytest.mark.parametrize("case", CASES, ids=name_of)
def test_the_texts_are_confluents_and_can_be_used(case):
    imports = tuple(map(tuple, case["imports"]))
    parsed = parse(Source(case["type"], case["sent"], imports))
    assert ([parsed.text, parsed.normalized], parsed.objection) == (case["confluent"], None)
    for text in case["confluent"]:
        stored = parse(Source(case["type"], text, imports))
        assert compare(stored, parsed) == compare(parsed, stored) == []
    assert parse(Source(case["type"], parsed.text, imports)).text == parsed.text
    for text in (case["sent"], *case["confluent"]):
        if case["type"] == "AVRO":
            assert make_avro(text).avro["fields"]
        elif case["type"] == "PROTOBUF":
            assert make_protobuf({"a.proto": text, **dict(imports)}, "", None).messages


@pytest.mark.parametrize("normalize", [False, True])
@pytest.mark.parametrize("case", RELEASED, ids=name_of)
async def test_a_schema_of_a_release_keeps_its_id_in_all_subjects(case, normalize):
    registry, kind, text = MemoryRegistry(), case["type"], case["released"][normalize]
    references = [registry.plant(name, kind, imported) for name, imported in case["imports"]]
    registry.plant("old", kind, text, references)
    (stored,) = registry.catalog.history("old")
    for sent in (case["sent"], text):
        assert await registry.register("old", kind, sent, references, normalize=normalize) is stored
        assert (await registry.register("new", kind, sent, references, normalize=normalize)).schema is stored.schema
    registry.catalog.modes["imported"] = "IMPORT"
    imported = await registry.register(
        "imported", kind, case["sent"], references, normalize=normalize, id=stored.schema.id
    )
    assert imported.schema is stored.schema


@pytest.mark.parametrize("case", [case for case in RELEASED if not case["imports"]], ids=name_of)
async def test_an_import_keeps_the_text_of_a_release(case):
    registry, text = MemoryRegistry(), case["released"][0]
    registry.catalog.modes[None] = "IMPORT"
    assert (await registry.register("s", case["type"], text, id=7)).schema.definition.text == text


@pytest.mark.parametrize("case", RELEASED, ids=name_of)
def test_a_copy_takes_the_text_of_a_release_for_todays(case):
    for texts in zip(case["released"], case["confluent"], strict=True):
        old, new = (parse(Source(case["type"], text, tuple(map(tuple, case["imports"])))) for text in texts)
        assert is_equivalent(old, new)
        assert is_equivalent(new, old)


@pytest.mark.parametrize(
    ("field", "expected"),
    [
        ("bytes a = 1 [(v.min) = 1]", True),
        ('bytes a = 1 [(confluent.field_meta).params = {key: "scale" value: "2"}]', False),
        ('bytes a = 1 [json_name = "b"]', False),
        ("bytes a = 2", False),
    ],
)
def test_a_copy_ignores_only_the_options_that_no_consumer_reads(field, expected):
    texts = (f'syntax = "proto3"; import "v.proto"; message M {{ {each}; }}' for each in (field, "bytes a = 1"))
    assert is_equivalent(*(parse(Source("PROTOBUF", text)) for text in texts)) == expected


async def test_features_of_a_language_do_not_take_the_other_features_away():
    """A release stored all features as one option."""
    head = 'edition = "2023"; import "google/protobuf/java_features.proto";'
    body = "message M { M next = 1; int32 a = 2; }"
    stored = f"{head} option features = {{ message_encoding: DELIMITED [pb.java] {{ large_enum: true }} }}; {body}"
    assert make_protobuf({"a": stored}, "", None).decode(b"\x0b\x10\5\x0c", (0,)) == {"next": {"a": 5}}
    registry = MemoryRegistry()
    registry.plant("s", "PROTOBUF", stored)
    sent = f"{head} option features.(pb.java).large_enum = true; option features.message_encoding = DELIMITED; {body}"
    assert (await registry.register("s", "PROTOBUF", sent)).number == 1


OPTIONS = """package o; import "google/protobuf/descriptor.proto";
    extend google.protobuf.FieldOptions { optional double d = 5000; }"""
JAVA = 'edition = "2023"; import "google/protobuf/java_features.proto";'


def compiled(text, folder):
    """The descriptor that a client with generated classes sends."""
    (folder / "a.proto").write_text(text)
    (folder / "o.proto").write_text(OPTIONS)
    includes = Path(protoc.__file__).with_name("_proto")
    assert not protoc.main(["", f"-I{folder}", f"-I{includes}", f"-o{folder}/set", "a.proto"])
    (file,) = FileDescriptorSet.FromString((folder / "set").read_bytes()).file
    return base64.b64encode(file.SerializeToString()).decode()


@pytest.mark.parametrize(
    ("template", "sent", "released", "changed"),
    [
        ("message M { optional int32 a = 1 [default = ?]; }", "-0", "0", "1"),
        ("message M { optional float a = 1 [default = ?]; }", "-nan", "nan", "inf"),
        ("message M { optional double a = 1 [default = ?]; }", "-0x0", "-0", "0"),
        ('import "o.proto"; message M { optional int32 a = 1 [(o.d) = ?]; }', "010", "8.0", "10"),
        ('import "o.proto"; message M { optional int32 a = 1 [(o.d) = ?]; }', "-0x10", "-16.0", "16"),
        ('import "o.proto"; message M { optional int32 a = 1 [(o.d) = ?]; }', "-nan", "nan", "0"),
        (
            'edition = "2024"; ? }',
            "export message M { local enum E { A = 0; }",
            "message M { enum E { A = 0; }",
            "message M {",
        ),
        (
            'edition = "2024"; ? }',
            'import option "o.proto"; message M { int32 a = 1 [(o.d) = 1];',
            "message M { int32 a = 1 [(o.d) = 1.0];",
            'import option "o.proto"; message M { int32 a = 1 [(o.d) = 2];',
        ),
        (
            JAVA + "message M { map<string, string> a = 1 [?]; }",
            "features.(pb.java).utf8_validation = VERIFY, features.utf8_validation = NONE",
            "features = { utf8_validation: NONE [pb.java] { utf8_validation: VERIFY } }",
            "features.utf8_validation = NONE",
        ),
    ],
)
async def test_what_a_release_printed_differently_keeps_its_version(template, sent, released, changed, tmp_path):
    """``released`` is the spelling of 3430eaf4."""
    sent, released, changed = (template.replace("?", each) for each in (sent, released, changed))
    registry = MemoryRegistry("NONE")
    references = [registry.plant("o.proto", "PROTOBUF", OPTIONS)]
    registry.plant("s", "PROTOBUF", released, references)
    for text, normalize in itertools.product((sent, compiled(sent, tmp_path)), (False, True)):
        assert (await registry.register("s", "PROTOBUF", text, references, normalize=normalize)).number == 1
    assert (await registry.register("s", "PROTOBUF", changed, references)).number == 2


async def test_each_spelling_gets_its_own_text_in_a_new_subject():
    """Otherwise Confluent's registry would not find it by that spelling."""
    registry = MemoryRegistry()
    for case in CASES:
        references = [registry.plant(name, case["type"], text) for name, text in case["imports"]]
        version = await registry.register(case["name"], case["type"], case["sent"], references)
        assert version.schema.definition.text == case["confluent"][0]
