"""A record as a line of JSON."""

from __future__ import annotations

import random

import pytest

from corral.kafka.records.json_lines import (
    NewRecord,
    RecordFormatError,
    format_record,
    parse_plain_record,
    parse_record,
)
from tests.support.random_records import random_record


def test_every_record_is_read_back_as_it_was():
    rng = random.Random(1)
    for _ in range(2000):
        record = random_record(rng)
        (line,) = format_record("t", 7, record).decode().splitlines()
        assert parse_record(line) == NewRecord(record.key, record.value, record.headers, record.timestamp, 7)


@pytest.mark.parametrize(
    "value", ['{"amount":12345678901234567.89, "price":1.10,"a":1,"a":"\\u00e9"}', "1E2", "9" * 5000]
)
def test_json_in_a_line_keeps_its_text(value):
    record = parse_record(f' {{ "key" : {value} , "value":{value},"headers":{{"h":{value},"h":null}}}} ')
    assert record == NewRecord(value.encode(), value.encode(), (("h", value.encode()), ("h", None)))


def test_the_output_of_kcat_and_rpk_is_read():
    kcat = '{"topic":"t","partition":1,"offset":0,"tstype":"create","ts":5,"broker":0,"headers":["a","b","a",null],'
    assert parse_record(kcat + '"key":null,"payload":"\udcff"}') == (None, b"\xff", (("a", b"b"), ("a", None)), 5, 1)
    rpk = '{\n "topic": "t",\n "value": "v",\n "headers": [{"key": "a", "value": "b"}],\n "timestamp": 5\n}'
    assert parse_record(rpk) == (None, b"v", (("a", b"b"),), 5, None)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('{"Key":"k","value":"v"}', 'did you mean "key"'),
        ('{"key":"k"}', 'no "value"'),
        ('{"value":"a","value":"b"}', "twice"),
        ('{"value":"a","value_base64":"YQ=="}', "both"),
        ('{"value_base64":"!"}', "not base64"),
        ('{"value":"\\ud800"}', "not UTF-8"),
        ('{"value":"v","timestamp":99999999999999999999}', "timestamp is not"),
        ('{"value":"v","timestamp":true}', "timestamp is not"),
        ('{"value":"v","partition":-2}', "partition is not"),
        ('{"value":"v","headers":["a"]}', "no value"),
        ('{"value":"v","headers":[{"value":"a"}]}', "no name"),
        ('{"value":{},"value_schema_id":3}', "needs the registry"),
        ("[1]", "not an object"),
        ("[" * 100_000, "too deeply"),
    ],
    ids=lambda text: text[:30],
)
def test_what_would_be_changed_is_refused(line, message):
    with pytest.raises(RecordFormatError, match=message):
        parse_record(line)
    assert parse_plain_record(line) is None


def test_the_fast_path_reads_what_the_full_parser_reads():
    rng = random.Random(2)
    texts = ['"a"', '"\\ud800"', '"\udcff"', "null", "true", "-1", "0", "1.10", "2147483648", "9" * 5000, "[]", "{}"]
    texts += ['{"a":"b","a":"c"}', '{"a":null}', '{"\udcff":"b"}', '{"a":1.10}', '["a","b"]', '{"a":"\udcff"}']
    names = ["value"] * 3 + ["key", "headers", "timestamp", "partition", "topic", "payload", "key_base64"]
    fast = 0
    for _ in range(5000):
        fields = ",".join(f'"{rng.choice(names)}":{rng.choice(texts)}' for _ in range(rng.randint(1, 3)))
        line = f"{{{fields}}}" + rng.choice(["", "\r\n", "\n", "{}", "\x0c"])
        if record := parse_plain_record(line):
            fast += 1
            assert record == parse_record(line), line
    assert fast > 100
