"""Messages are shown, searched and edited without changing them."""

import gzip
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from corral.console import contents as znodes
from corral.console.messaging.contents import Contents
from corral.console.messaging.editing import encode_part
from corral.console.messaging.messages import Reading, make_filter
from corral.console.messaging.records import FoundRecord
from corral.kafka.records.batch import Record
from corral.schemas.collection import Schemas
from corral.system.json_text import lay_out

NUMBERS = b'{"price":19.90,"big":12345678901234567.89,"price2":1E3,"city":"K\\u00f6ln","none":[ ]}'


def matches(data, value="", condition=""):
    record = FoundRecord(0, Record(0, 0, b"17", data, ()))
    return make_filter(Reading("t"), "", value, "", condition, None)(record)


def test_numbers_keep_their_digits():
    contents = Contents(NUMBERS)
    assert contents.text == NUMBERS.decode().replace("\\u00f6", "ö")
    assert contents.lines.splitlines()[1:4] == [
        '  "price": 19.90,',
        '  "big": 12345678901234567.89,',
        '  "price2": 1E3,',
    ]
    assert contents.editable() == ("text", NUMBERS.decode())


@settings(derandomize=True, max_examples=60)
@given(
    st.recursive(
        st.text() | st.integers(), lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=8
    )
)
def test_layout_changes_only_white_space(value):
    assert lay_out(json.dumps(value)) == json.dumps(value, indent=2)


@settings(derandomize=True, max_examples=200)
@given(st.binary(min_size=1) | st.text(min_size=1).map(str.encode))
def test_the_editor_gives_back_the_bytes(data):
    encoding, text = Contents(data).editable()
    assert encode_part({"value": text, "value_encoding": encoding}, "value", Schemas(), "t", ()).data == data


def test_a_record_that_is_too_deep_for_json_is_edited_as_bytes():
    value = []
    for _ in range(5000):
        value = [value]
    contents = Contents(b"\xff\x02", decoder=lambda *_: ("Avro, id 1", value))
    assert contents.editable() == ("hex", "ff 02")


def test_compressed_data_stays_compressed():
    zipped = gzip.compress(b"a\r\n", compresslevel=1, mtime=17)
    assert Contents(zipped).editable() == ("gzip", "a\r\n")
    edited = encode_part({"value": "b\r\n", "value_encoding": "gzip"}, "value", Schemas(), "t", ())
    assert gzip.decompress(edited.data) == b"b\r\n"
    assert znodes.encode(znodes.describe(zipped)) == zipped
    assert gzip.decompress(znodes.encode(znodes.describe(zipped) | {"text": "b"})) == b"b"


@pytest.mark.parametrize(
    ("data", "kind", "shown"),
    [
        (b"\x1b[31mERROR \x1b[0m disk full", "text", "␛[31mERROR ␛[0m disk full"),
        (b"ERROR in K\xf6ln, disk full\0", "mostly text", "ERROR in K�ln, disk full␀"),
        (b"\0\1\xffERROR", "binary", "00 01 ff 45 52 52 4f 52"),
    ],
)
def test_text_is_found_among_other_bytes(data, kind, shown):
    assert (Contents(data).format, Contents(data).text) == (kind, shown)
    assert matches(data, "error")
    assert matches(data, "/ERR.R/")
    assert not matches(data, "warning")


@pytest.mark.parametrize(
    ("condition", "holds"),
    [
        ("price == 19.9 AND key == 17", True),
        ("price>19&&city==Köln&&key>16.5", True),
        ("price > 19 && city == Bonn", False),
        ("price > 20 || !missing", True),
        ("price > 20 OR NOT city CONTAINS öl", False),
        ("big == 12345678901234567.89", True),
        ("big == 12345678901234567.88", False),
        ("price contains '.90'", True),
        ("city > 5", False),
    ],
)
def test_conditions(condition, holds):
    assert matches(NUMBERS, condition=condition) == holds
