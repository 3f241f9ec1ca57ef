"""``corral topic produce`` and ``consume``: data stays as it is, in every format."""

from __future__ import annotations

import io
import itertools
import json
import random
import shlex
import subprocess
import sys
from decimal import Decimal

import fastavro
import pytest
from click.testing import CliRunner

from corral.cli.messaging.topic import topic as command
from corral.kafka.records.json_lines import format_record, parse_record
from corral.schemas.registry import find_guid
from corral.testing import Broker
from tests.support.random_records import random_record
from tests.support.schema_registry import schema_registry

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "name", "type": ["null", "string"]},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2}},
    ],
}
ORDERS = [
    {"id": 10, "name": "a\nb", "price": Decimal("12345678901234567.89")},
    {"id": 2, "name": None, "price": Decimal("1.10")},
]
AS_JSON = ['{"id": 10, "name": "a\\nb", "price": "12345678901234567.89"}', '{"id": 2, "name": null, "price": "1.10"}']
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def broker():
    with Broker(auto_create_topics_enable=False) as running:
        yield running


class Topic:
    def __init__(self, broker, partitions=1, **settings):
        self.broker, self.name = broker, f"t{next(NUMBERS)}"
        broker.create_topic(self.name, partitions, **settings)

    def run(self, verb, options, given, status):
        words = [verb, self.name, *shlex.split(options), "-b", self.broker.address]
        result = CliRunner().invoke(command, words, input=given, catch_exceptions=False)
        assert result.exit_code == status, result.stderr
        return result

    def produce(self, given, options="", status=0):
        return self.run("produce", options, given, status).stderr

    def consume(self, options=""):
        return self.run("consume", options, None, 0).stdout_bytes

    def records(self):
        records = self.broker.records(self.name)
        return [(each.partition, each.timestamp, each.key, each.value, each.headers) for each in records]

    def values(self):
        return [record[3] for record in self.records()]


@pytest.fixture
def topic(broker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Topic(broker)


@pytest.mark.parametrize("seed", [1, 2])
def test_every_record_comes_through_json_unchanged(broker, seed):
    rng = random.Random(seed)
    records = sorted(((rng.randrange(3), random_record(rng)) for _ in range(150)), key=lambda pair: pair[0])
    original, copy = Topic(broker, 3, retention_ms=-1), Topic(broker, 3, retention_ms=-1)
    original.produce(b"".join(format_record("t", *pair) for pair in records), "--json")
    expected = [
        (partition, *record[1:4], tuple((name.replace("\udcff", "\ufffd"), value) for name, value in record.headers))
        for partition, record in records
    ]
    assert original.records() == expected
    copy.produce(original.consume("--json"), "--json")
    assert copy.records() == expected
    # Header names that are not UTF-8 show only here.
    copied = [parse_record(line) for line in copy.consume("--json").decode().splitlines()]
    assert sorted(copied, key=lambda record: record.partition) == [
        (record.key, record.value, record.headers, record.timestamp, partition) for partition, record in records
    ]


def test_a_header_name_with_byte_0_stays_whole(topic):
    topic.produce(r'{"value": "v", "headers": {"a\u0000b": "c"}}', "--json")
    assert topic.records()[0][4] == (("a\0b", b"c"),)
    assert json.loads(topic.consume("--json"))["headers"] == {"a\0b": "c"}
    assert topic.consume("--format %h") == b"a\0b=c"
    assert rb"a\u0000b" in topic.consume("--csv")


def test_json_keeps_digits_and_keys_choose_as_in_java(broker):
    wide, narrow = Topic(broker, 32), Topic(broker, 2)
    value = b'{"amount":12345678901234567.89,"price":1.10}'
    wide.produce(b'{"key":"fd7af248-ce5c-46a5-93d7-1c0c9005b99d","value":' + value + b"}", "--json")
    assert [(record[0], record[3]) for record in wide.records()] == [(26, value)]
    assert "fewer partitions" in narrow.produce(wide.consume("--json"), "--json")
    assert "--partitioner murmur2" in narrow.produce('{"key":"a","value":"","partition":1}', "--json")
    narrow.produce('{"key":"a","value":"x","partition":1}', "--json --partitioner murmur2")
    assert {(record[0], record[3]) for record in narrow.records()} == {(0, value), (1, b""), (0, b"x")}


@pytest.mark.parametrize(
    ("given", "options", "values"),
    [
        (b"a\rb\r", "", ["a", "b"]),
        (b"a\rb\r\n\nc", "", ["a\rb", "", "c"]),
        ("é\r\nb\r\n".encode("utf-16"), "", ["é", "b"]),
        ("é\nb".encode("utf-32"), "", ["é", "b"]),
        ("€\n".encode("cp1252"), "--encoding cp1252", ["€"]),
        (b"a\nb\0c\0", r"-D \\0", ["a\nb", "c"]),
        (b'{\r\n "a b": 1.10\r\n}\r\n{"c": "}"}', "", ['{"a b":1.10}', '{"c": "}"}']),
        (b'[\n {"a": 1e2},\n 2\n]\n', "", ['{"a": 1e2}', "2"]),
        (b'[1, 2]\n{"a"\n[INFO] b\n', "", ["[1, 2]", '{"a"', "[INFO] b"]),
        (b"[1, 2] 3\n\n", "--input-format json", ["1", "2", "3"]),
        (b"\xef\xbb\xbfa\r\n\0", "--input-format file", ["\ufeffa\r\n\0"]),
        (b'\xef\xbb\xbfa;b\r\n007;"1,5\r\nx"\r\n;\r\n', "--csv", ['{"a": "007", "b": "1,5\\r\\nx"}']),
        (b"sep=|\ra,b|c\r1|\r", "--csv --null ''", ['{"a,b": "1", "c": null}']),
        (b'a, b\n1, "x, y"\n', "--csv", ['{"a": "1", "b": "x, y"}']),
        (b"a,b\n1, x\n", "--csv", ['{"a": "1", "b": " x"}']),
        (b"1\t2\n", "--csv --columns a,b", ['{"a": "1", "b": "2"}']),
    ],
)
def test_input_formats(topic, given, options, values):
    topic.produce(given, options)
    assert topic.values() == [value.encode() for value in values]


@pytest.mark.parametrize(
    ("given", "options", "message"),
    [
        (b"\x1f\x8b\x08\0", "", "gzip"),
        ("a\nb\n".encode("utf-16-le"), "", "UTF-16 without a byte-order mark"),
        (b"a,b\n1,2\n1,2,3\n", "--csv", "line 3: it has 3 cells, but the columns are ['a', 'b']"),
        (b'a,b\n1,2\n"1,2\n', "--csv", "line 3: it is not CSV: unexpected end of data; 1 record written"),
        (b"# Report\n# 2026\na,b\n", "--csv", "line 1: it has one cell, and later lines have more; remove any titles"),
        (b"Report,\na,b\n", "--csv", "line 2: 'b' is in a column without a name in the header; remove any titles"),
        (b'{"key": "k", "offset": 1}', "--json", 'rpk leaves it out if it is null or empty: add "value": null'),
        (b"a\n\xe9\n", "--csv", "line 2: byte 0xe9 is not UTF-8"),
        (b'{}\n{\n"a":\n}\n', "--input-format json", "line 4: it is not JSON"),
        (b'[{"id": 1}, {}]', "--input-format json --key-field id", "element 2 of the array in line 1: it has no field"),
        (b"\x05ab", "--input-format protobuf", "message 1: it is truncated"),
        (b"a", "-p 1", "has no partition 1; it has 1; nothing was written"),
    ],
)
def test_errors_say_what_and_where(topic, given, options, message):
    assert message in topic.produce(given, options, status=1)


def test_the_topics_limit_stops_at_the_line_that_exceeds_it(broker):
    topic = Topic(broker, max_message_bytes=2000)
    message = topic.produce(b"small\n" * 3000 + b"x" * 3000 + b"\nafter\n", status=1)
    assert "line 3001: " in message
    assert f"max.message.bytes of {topic.name} is 2000; 3000 records written" in message
    assert topic.values() == [b"small"] * 3000
    for topic.name, message in (("absent", "corral topic create absent"), ("a b", "is not a topic name")):
        assert message in topic.produce("a", status=1)


def test_options_are_obeyed_or_refused(topic, tmp_path):
    for options in (
        "--json -k a",
        "--csv -K :",
        "--columns a",
        "-p 0 --partitioner crc32",
        "--encoding hex",
        "--message A",
    ):
        topic.produce("a", options, status=2)
    for options in ("--json --format %s", "--format %z", "--spreadsheet", "-f '%s'", "-e -f", "-t other"):
        topic.run("consume", options, None, 2)
    (tmp_path / "a.csv").write_text('a,b\n"1\n2",3\n')
    assert "use --csv" in topic.produce(None, "a.csv", status=1)
    topic.produce("a\nb\nc\n", "-H trace:17 -k key")
    assert topic.consume(r"-o -2 -c 1 -e --format '%k %v{hex} %S %h\n'") == b"key 62 1 trace=17\n"
    assert topic.consume("-g late --from end") == b""
    assert topic.consume("-g last --from -1") == b"c\n"
    topic.produce("d\n")
    assert topic.consume("-g late") == b"d\n"
    again = topic.run("consume", "-g last --from beginning", None, 0)
    assert (again.stdout, "corral group seek last" in again.stderr) == ("d\n", True)


def test_csv_comes_back_and_spreadsheets_keep_text(topic):
    table = b'id,note\n007,"a\r\nb"\n1,=1+1\n'
    topic.produce(table, "--csv --key-field id")
    result = topic.run("consume", "--csv", None, 0)
    assert (result.stdout_bytes, "--spreadsheet" in result.stderr) == (table, True)
    topic.produce('{"id": -1.10, "more": "SEPT2"}')
    assert topic.consume("--csv --spreadsheet --columns @key,id,note,more").decode() == (
        "\ufeffkey,id,note,more\n'007,'007,\"a\r\nb\",\n1,1,'=1+1,\n,-1.10,,'SEPT2\n"
    )
    assert "offset 2 of partition 0: its value has the new field more" in topic.run("consume", "--csv", None, 1).stderr


def test_a_field_named_like_a_column_of_the_record_keeps_its_name(topic):
    table = b"@timestamp,message\n2026-01-31T12:00:00Z,hello\n"
    topic.produce(table, "--csv")
    assert topic.consume("--csv") == table


def test_settings_of_librdkafka_are_obeyed_or_refused(topic, broker):
    topic.produce("a" * 100_000, "-X compression.codec=gzip -X acks=1")
    assert topic.values() == [b"a" * 100_000]
    small = Topic(broker, max_message_bytes=2000)
    small.produce("a" * 100_000, "-X compression.type=gzip")
    assert "use --compression" in topic.produce("a", "-X compression.type=gzip -z lz4", status=2)
    assert "use --from" in topic.run("consume", "-X auto.offset.reset=latest", None, 2).stderr
    assert "use --group" in topic.run("consume", "-X group.id=g", None, 2).stderr
    assert topic.consume("-X auto.offset.reset=earliest --format %S") == b"100000"


def test_likely_mistakes_are_named(topic, broker):
    topic.produce('{"name": "a"}')
    assert "as @1797560000000" in topic.run("consume", "--from 1797560000000", None, 1).stderr
    for verb, options, advice in (
        ("consume", "-o @1797560000", "did you mean @1797560000000?"),
        ("trim", "--before @1797560000123456", "did you mean @1797560000123?"),
        ("consume", "--format '%d{go[15:04]}'", "%d{go[15:04]} is none of"),
        ("consume", "--max-messages 1", "use --count"),
        ("produce", "-F kcat.conf", "use --command-config"),
    ):
        assert advice in topic.run(verb, options, None, 2).stderr
    assert topic.consume("""--format '%o{"value":%s}'""") == b'0{"value":{"name": "a"}}'
    assert topic.run("consume", "--csv --columns @key,name,nmae", None, 0).stderr.endswith("such a field: nmae\n")
    assert "a compacted topic needs keys" in Topic(broker, cleanup_policy="compact").produce("a", status=1)


def test_a_change_that_fails_in_part_says_what_it_has_done(topic):
    assert f"{topic.name}: deleted\nError: delete absent: " in topic.run("delete", "absent", None, 1).stderr
    assert topic.run("create", "'a b'", None, 1).stderr.startswith(f"{topic.name}: created\nError: create a b: ")


def test_avro_with_files(topic, broker, tmp_path):
    (tmp_path / "order.avsc").write_text(json.dumps(ORDER))
    with (tmp_path / "orders.avro").open("wb") as file:
        fastavro.writer(file, ORDER, ORDERS, codec="deflate")
    topic.produce((tmp_path / "orders.avro").read_bytes(), "--key-field id")
    assert topic.consume("--schema orders.avro -K :").decode() == f"10:{AS_JSON[0]}\n2:{AS_JSON[1]}\n"
    assert list(fastavro.reader(io.BytesIO(topic.consume("--schema order.avsc --format avro")))) == ORDERS
    copy = Topic(broker)
    copy.produce(topic.consume("--schema order.avsc --csv"), "--csv --schema order.avsc")
    copy.produce(topic.consume("--schema order.avsc"), "--schema order.avsc")
    assert copy.values() == topic.values() * 2
    assert "line 1: it does not fit the Avro schema: id is missing" in copy.produce(
        "{}", "--schema order.avsc", status=1
    )
    assert "truncated" in copy.produce((tmp_path / "orders.avro").read_bytes()[:-20], status=1)
    topic.produce("text")
    assert "offset 2 of partition 0: " in topic.run("consume", "--schema order.avsc", None, 1).stderr


@pytest.mark.parametrize("placement", ["", "--schema-id-in-header"])
def test_a_registry(topic, broker, tmp_path, placement):
    (tmp_path / "key.avsc").write_text('"string"')
    (tmp_path / "a.proto").write_text('syntax = "proto3"; message A {} message B { int64 n = 1; }')
    with schema_registry() as url:
        registry = f"--schema-registry {url}"
        assert "there is no schema for" in topic.produce("{}", registry, status=1)
        schemas = "--key-schema key.avsc --schema a.proto --message B"
        topic.produce('k:{"n": 1}\nk:\n', f"{registry} {schemas} -K : --null '' {placement}")
        (_, _, key, value, headers), tombstone = topic.records()
        if placement:
            assert (key, value, len(tombstone[4])) == (b"\2k", b"\x08\1", 1)
            assert dict(headers)["__value_schema_id"] == b"\1" + find_guid(url, 2).bytes + b"\2\2"
        else:
            assert (key, value, headers) == (b"\0\0\0\0\1\2k", b"\0\0\0\0\2\2\2\x08\1", ())
        assert topic.consume(f"{registry} -K : -Z") == b'k:{"n": "1"}\nk:NULL\n'
        copy = Topic(broker)
        copy.produce(topic.consume(f"{registry} --json"), f"{registry} --json")
        assert copy.records() == topic.records()
        stream = topic.consume(f"{registry} --format protobuf -n 1")
        assert stream == b"\2\x08\1"
        copy.produce(stream, f"--input-format protobuf {registry} --schema 2 --message B {placement}")
        assert copy.values()[-1] == value


def test_imports_of_a_proto_file_become_references(topic, tmp_path):
    files = {
        "order": 'import "shop/price.proto"; import public "shop/unit.proto"; message Order { Price price = 1; }',
        "price": """/* import "shop/order.proto"; */ import 'shop/unit.proto'; import "google/protobuf/any.proto";
            message Price { Unit unit = 1; google.protobuf.Any note = 2; }""",
        "unit": "message Unit { string name = 1; }",
    }
    (tmp_path / "shop").mkdir()
    for name, text in files.items():
        (tmp_path / f"shop/{name}.proto").write_text(f'syntax = "proto3"; {text}')
    value = b'{"price": {"unit": {"name": "EUR"}}}\n'
    with schema_registry() as url:
        for _ in range(2):
            topic.produce(value, f"--schema shop/order.proto --schema-registry {url}")
        assert {data[:5] for data in topic.values()} == {b"\0\0\0\0\3"}
        assert topic.consume(f"--schema-registry {url}") == value * 2
    (tmp_path / "shop/unit.proto").unlink()
    assert "shop/unit.proto: File not found" in topic.produce(value, "--schema shop/order.proto", status=1)


def test_consume_says_that_the_brokers_are_gone():
    with Broker() as broker:
        broker.create_topic("t")
        assert CliRunner().invoke(command, ["produce", "t", "-b", broker.address], input="a\n").exit_code == 0
        line = [sys.executable, "-m", "corral", "topic", "consume", "t", "-f", "--wait", "2", "-b", broker.address]
        for _ in range(5):  # A stall can use up the wait before the first record.
            with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
                try:
                    if printed := process.stdout.readline():
                        broker.stop()
                    _, errors = process.communicate(timeout=120)
                finally:
                    process.kill()
            if printed or "nothing was read" not in errors:
                break
    assert printed == "a\n", errors
    assert process.returncode == 1
    assert "nothing was read for 2 s: " in errors
    assert "1 record printed" in errors
