"""The linker's descriptors are protoc's, and it takes what only Confluent's registry takes."""

import contextlib
import itertools
import random
import re
from pathlib import Path

import pytest
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from corral.registry.formats.protobuf_text import print_file
from corral.schemas import protobuf_linking
from corral.schemas.kinds import SchemaError, make_protobuf, make_schema
from corral.schemas.protobuf_imports import own_imports
from corral.schemas.protobuf_linking import Linker, messages_of
from corral.schemas.protobuf_parser import parse_proto
from tests.support.random_schema_texts import protobuf_text

INCLUDES = Path(protoc.__file__).with_name("_proto")
ODD = r"""syntax = "proto2"; package a . b; import "google/protobuf/descriptor.proto";
    extend google.protobuf.MessageOptions { optional T t = 0x2000; repeated sint32 n = 020001; }
    message T { optional bytes b = 1 [default = "\0\xff\u00e4" 'x']; repeated T all = 2; extensions 9 to max; }
    message M {
        option (t) = { b: "\377"; all < b: "a" > all: [{}, {}] [a.b.more]: - 1.5e+3 };  option (n) = -1; option (n) = 2;
        repeated group G = 3 [deprecated = true] { required a.b
            .T t = 1; message Inner {} };
        oneof o { group H = 4 {} int32 i = 5 [default = -0x10]; }
    }
    extend T { optional double more = 9; }"""
EDITION = """edition = "2023"; option features.field_presence = IMPLICIT;
    message M { reserved old; M m = 1 [features.message_encoding = DELIMITED]; }
    enum E { option features = { enum_type: CLOSED }; ONE = 1; }"""

KEYWORDS = r"""package a.b; import "google/protobuf/any.proto"; import "google/" 'protobuf/descriptor\x2eproto';
    message map {} message stream { optional group Export = 1 {} }
    message R {
        optional double d = 1 [default = -0x0]; optional sint64 i = 2 [default = -0]; optional bytes b = 3;
        optional google.protobuf.Any any = 4; repeated .a.b.R all = 5; required .a.b.map message = 6;
        map<int32, .a.b.map> map = 7; oneof oneof { map reserved = 8; .a.b.stream option = 9; }
        extensions 100, 102 to max [verification = UNVERIFIED]; reserved 10 to 12, 0xD; reserved "x" 'y', "z";
    }
    enum E { option allow_alias = true; max = 0; to = -1; inf = -01; reserved -9 to -5, -3, 7 to max; }
    extend .a.b.R { optional float more = 100 [default = 0.5]; }
    extend .google.protobuf.FileOptions { optional R r = 5000; repeated double d = 5001; optional R other = 5002; }
    option (.a.b.r) = { message {} d: -.5e-3 [a.b.more]: -inf any { [type.googleapis.com/a.b.map] {} } all: [] };
    option (b.other).message = {}; option (b.other).(a.b.more) = 1.;
    option (other).b = "\ud800\u0041\udc00\ud83d\ude00\?";
    option (d) = 010; option (d) = -0x10; option (d) = -0; option (d) = -nan; option (d) = 18446744073709551616;
    service S { rpc rpc (stream .a.b.stream) returns (stream .a.b.R); rpc returns (.a.b.R) returns (a.b.map) { ; } };"""
TYPE_NAMES = """edition = "2023"; package stream; message option {} message local { extensions 1; }
    message M { local message = 1; repeated .stream.M all = 2;
        map<string, string> m = 3 [features.utf8_validation = NONE]; }
    extend local { option o = 1; } service S { rpc R (stream .stream.M) returns (.stream.M); }"""
TOKEN = re.compile(r"""//.*|("(?:\\.|[^"\\])*"|'[^']*'|0x\w+|(?:\d+\.?\d*|\.\d+)(?:e[-+]\d+)?|\w+|\S)""")
GAPS = ("", "", "", "", " ", "\r\n", "\t\f\v", "/**/", '/*/ "; // **/', "// 'import' /* \r x\n")


def comparable(file, pool):
    """Without JSON names, and without the order in which protoc differs from Confluent's registry."""
    kind = descriptor_pb2.FileDescriptorProto
    if file.dependency:
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(kind.DESCRIPTOR.full_name))
    file = kind.FromString(file.SerializeToString())
    for _, message in messages_of(file):
        message.nested_type.sort(key=lambda each: each.name)
        message.field.sort(key=lambda each: each.number)
        for field in message.field:
            field.ClearField("json_name")
    for field in file.extension:
        field.ClearField("json_name")
    for method in (each for service in file.service for each in service.method):
        method.options.SetInParent()
    return str(file)


def respaced(text, rng, gaps=GAPS):
    """The same tokens with other white space and comments between them, and often with none."""
    tokens = [each for each in TOKEN.findall(text) if each]
    result = tokens[0]
    for before, token in itertools.pairwise(tokens):
        needs_space = before == "/" or (re.match(r"\w\w", before[-1] + token[0]) is not None)
        result += " " * needs_space + rng.choice(gaps) + token
    return result


def assert_linked_as_by_protoc(text, folder):
    (folder / "a.proto").write_bytes(text.encode())
    assert not protoc.main(["", f"-I{folder}", f"-I{INCLUDES}", "--retain_options", f"-o{folder}/set", "a.proto"])
    (expected,) = descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file
    assert own_imports(text, ()) == list(expected.dependency)
    # The registry stores the printed text.
    for each in (text, print_file(parse_proto(text))):
        linked = Linker({}).link("a.proto", each, keeps_options=True)
        assert not linked.add_custom_options(pool := linked.make_pool())
        assert comparable(linked.descriptor, pool) == comparable(expected, pool), each


@pytest.mark.parametrize("count", [20, pytest.param(1000, marks=pytest.mark.soak)])
def test_descriptors_are_protocs(count, tmp_path):
    for seed in range(count):
        text, _ = protobuf_text(rng := random.Random(seed))
        assert_linked_as_by_protoc(respaced(text, rng), tmp_path)


@pytest.mark.parametrize("count", [5, pytest.param(300, marks=pytest.mark.soak)])
@pytest.mark.parametrize("text", [ODD, EDITION, KEYWORDS, TYPE_NAMES], ids=["odd", "edition", "keywords", "type names"])
def test_white_space_and_comments_between_tokens_do_not_count(text, count, tmp_path):
    assert_linked_as_by_protoc(text, tmp_path)
    for seed, gaps in enumerate(([""], [" "], *[GAPS] * count)):
        assert_linked_as_by_protoc(respaced(text, random.Random(seed), gaps), tmp_path)


def test_a_message_in_an_option_may_have_comments_of_the_text_format():
    plain = "option (a) = { b: [ 1, 2 ], c { } };"
    assert parse_proto(re.sub(r"(?<=[{\[:,12]) ", " # why\n", plain)) == parse_proto(plain)
    with pytest.raises(ValueError, match="expected a statement"):
        parse_proto("# why")


def test_a_package_may_have_the_name_of_a_keyword_as_for_java():
    (service,) = parse_proto("package stream; service S { rpc R (stream.M) returns (stream stream.M); }").services
    assert service.methods[0][1:4] == ("stream.M", "stream.M", (False, True))


def test_a_changed_indirect_import_is_linked_again():
    main, middle = 'import "b"; message A { optional B b = 1; }', 'import "c"; message B { optional C c = 1; }'
    first, second = (
        Linker({"b": middle, "c": text}).link("a", main) for text in ("message C {}", "enum C { NONE = 0; }")
    )
    assert [each.imports["b"].messages[".B"].field[0].type for each in (first, second)] == [11, 14]


def test_a_type_that_many_imports_lack_is_searched_once_in_each(monkeypatch):
    files = {f"f{number}": f'import "gone"; message F{number} {{ optional Gone g = 1; }}' for number in range(6)}
    texts, parse = [], protobuf_linking.parse_proto
    monkeypatch.setattr(protobuf_linking, "parse_proto", lambda text, **more: texts.append(text) or parse(text, **more))
    with pytest.raises(SchemaError, match='f0: "Gone" is not defined in F0; gone: File not found'):
        make_protobuf({"a": 'import "f0";', **files}, "", None)
    assert [texts.count(text) for text in files.values()] == [1] * 6


def test_a_folder_may_have_copies_of_built_in_files_and_comments_in_latin_1(tmp_path):
    files = {
        "google/type/money.proto": "package google.type; message Money { optional int32 cents = 9; } // \xa3",
        "io/confluent/meta.proto": 'package confluent; import "google/protobuf/descriptor.proto";'
        "extend google.protobuf.FieldOptions { optional string field_meta = 1088; }",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text, "latin-1")
    text = "".join(f'import "{name}";' for name in files)
    text += 'message M { optional google.type.Money m = 1 [(confluent.field_meta) = "x"]; }'
    assert make_schema("protobuf", text, imports=tmp_path).decode(b"\x0a\2\x48\5", (0,)) == {"m": {"cents": 5}}


def test_a_default_may_be_out_of_range():
    text = "message M { optional float a = 1 [default = -1e39]; optional double b = 2 [default = 1e-999]; }"
    fields = Linker({}).link("a", text).make_pool().FindMessageTypeByName("M").fields
    assert [field.default_value for field in fields] == [float("-inf"), 0]


@pytest.mark.parametrize("count", [200, pytest.param(5000, marks=pytest.mark.soak)])
def test_a_damaged_text_is_linked_or_refused(count):
    linked = 0
    for seed in range(count):
        rng = random.Random(seed)
        tokens = re.findall(r"\w+|\s+|.", rng.choice((ODD, EDITION, KEYWORDS)))
        place = rng.randrange(len(tokens))
        tokens[place : place + rng.choice((0, 1, 1, 3, 999))] = rng.choices(tokens, k=rng.randrange(3))
        with contextlib.suppress(SchemaError):
            linked += bool(make_schema("protobuf", "".join(tokens)).messages)
    assert 0 < linked < count


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('syntax = "proto3";\nmessage M { int32 a = 1 }', "schema.proto:2:25: expected ';', but found '}'"),
        ("message M { int32 a = 1; }", 'expected "optional"'),
        ("message M { optional int32 a = 99999999999; }", "an integer of 32 bits"),
        ('option a = "open', "the text ends"),
        ('edition = "2023"; option features.message_encoding = DELIMTED;', "DELIMTED} is not known"),
        ("/* open", "expected a statement"),
        ("message M {" * 100, "nested deeper"),
        ('import "x.proto"; message M { optional X x = 1; }', '"X" is not defined in M; x.proto: File not found'),
        ('import "schema.proto";', "imports itself"),
        ("message M { optional int32 a = 1; optional int32 b = 1; }", "(?i)duplicate|already"),
    ],
)
def test_an_error_says_what_and_where(text, message):
    with pytest.raises(SchemaError, match=message):
        make_schema("protobuf", text)
