"""Avro data that is small, but would take any amount of memory, time or stack."""

from __future__ import annotations

import io
import json
import subprocess
import sys
from decimal import Decimal

import fastavro
import pytest

from corral.schemas.avro_limits import EMPTY_VALUES_MAX, LEVELS_MAX
from corral.schemas.files import AvroReader
from corral.schemas.framing import write_varint
from corral.schemas.kinds import SchemaError, make_avro


def record(name: str, **fields) -> dict:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def array(items) -> dict:
    return {"type": "array", "items": items}


def count(number: int) -> bytes:
    return write_varint(number << 1)


def decoder(schema):
    decode = make_avro(json.dumps(schema)).decode
    return lambda data: decode(data, ())


LIST = record("shop.Node", next=["null", "Node"])
EMPTY = [
    ("null", None),
    ({"type": "null", "logicalType": "unknown"}, None),
    ({"type": "fixed", "name": "F", "size": 0}, b""),
    (record("E"), {}),
    (record("a.E", a="null", b=record("b.E"), c="b.E"), {"a": None, "b": {}, "c": {}}),
]


@pytest.mark.parametrize(("items", "value"), EMPTY)
def test_an_array_of_empty_values_has_a_limit(items, value):
    decode = decoder(array(items))
    with pytest.raises(SchemaError, match="more than 100,000 values that take no bytes"):
        decode(count(EMPTY_VALUES_MAX + 1) + count(0))
    assert decode(count(3) + count(0)) == [value] * 3


def test_the_arrays_of_a_record_share_the_limit():
    decode = decoder(record("R", first=record("E"), rest=array(array("E"))))
    half = count(EMPTY_VALUES_MAX // 2) + count(0)
    assert len(decode(count(2) + half * 2 + count(0))["rest"]) == 2
    with pytest.raises(SchemaError, match="take no bytes"):
        decode(count(3) + half * 3 + count(0))


def test_nulls_that_take_a_byte_have_no_limit():
    size = EMPTY_VALUES_MAX + 1
    assert decoder(array(["null", "int"]))(count(size) + bytes(size) + count(0)) == [None] * size


def test_small_empty_records_that_come_with_a_byte_have_no_limit():
    size = EMPTY_VALUES_MAX
    decode = decoder(array(record("R", number=record("E", a="null"), flag="boolean")))
    assert len(decode(count(size) + bytes(size) + count(0))) == size


def test_the_empty_fields_of_a_record_add_up():
    fields = {f"e{number}": record(f"E{number}", a="null") for number in range(13)}
    decode = decoder(array(record("R", flag="boolean", **fields)))
    size = EMPTY_VALUES_MAX // 10
    *_, last = decode(count(size) + bytes(size) + count(0))
    assert last == {"flag": False} | {name: {"a": None} for name in fields}
    with pytest.raises(SchemaError, match="take no bytes"):
        decode(count(size + 1) + bytes(size + 1) + count(0))


def test_a_decimal_has_a_limit_on_its_scale():
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 2**31 - 1}
    assert decoder(decimal | {"scale": 16_383})(b"\x02\x01") == Decimal("1e-16383")
    with pytest.raises(SchemaError, match="more than 20,000 digits after the point"):
        decoder(decimal | {"scale": 2**31 - 1})


def test_empty_records_that_double_at_each_level_are_refused():
    schema = record("E0")
    for level in range(17):
        schema = record(f"E{level + 1}", left=schema, right=f"E{level}")
    with pytest.raises(SchemaError, match="take no bytes"):
        decoder(schema)(b"")


def test_a_recursive_type_has_a_limit_on_its_depth():
    decode = decoder(LIST)
    with pytest.raises(SchemaError, match="nested deeper than"):
        decode(count(1) * (LEVELS_MAX // 3) + count(0))
    assert decode(count(1) * 2 + count(0)) == {"next": {"next": {"next": None}}}


def test_a_deep_branch_beside_the_recursion_counts_once():
    branch = "int"
    for level in range(20):
        branch = ["null", record(f"B{level}", inner=branch)]
    decode = decoder(record("Node", branch=branch, next=["null", "Node"]))
    assert decode((count(0) + count(1)) * 1000 + count(0) * 2)["next"]["branch"] is None


def test_only_the_path_that_the_data_takes_counts():
    branch = "Node"
    for level in range(20):
        branch = ["null", record(f"B{level}", inner=branch)]
    decode = decoder(record("Node", branch=branch, next=["null", "Node"]))
    assert decode((count(0) + count(1)) * 1000 + count(0) * 2)["next"]["branch"] is None


def test_the_levels_before_a_second_use_of_a_type_count():
    late = "Link"
    for level in range(97):
        late = record(f"W{level}", inner=late)
    decode = decoder(record("Node", early=["null", record("Link", to=["null", "Node"])], late=late))
    # Each turn has the node, 97 records, the link, its union and two references.
    turns = LEVELS_MAX // 102
    assert decode((count(0) + count(1)) * (turns - 1) + count(0) * 2)["early"] is None
    with pytest.raises(SchemaError, match="nested deeper than"):
        decode((count(0) + count(1)) * (turns + 1) + count(0) * 2)


@pytest.mark.parametrize("program", ["corral.cli.main", "corral.console.process"])
def test_the_deepest_value_fits_the_stack_of_a_thread(program):
    script = f"""
import concurrent.futures, contextlib
from {program} import main
from corral.schemas.kinds import make_avro

# Each ends at once: the command prints its version, and the console has no descriptor.
with contextlib.suppress(SystemExit, ValueError):
    main()
decode = make_avro({json.dumps(LIST)!r}).decode
concurrent.futures.ThreadPoolExecutor().submit(decode, {count(1) * (LEVELS_MAX // 3 - 1) + count(0)!r}, ()).result()
"""
    # Threads get this size by default, as they do with an unlimited stack.
    command = ["sh", "-c", 'ulimit -s 2048 && exec "$@"', "sh", sys.executable, "-c", script, "--version"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr


def test_a_record_that_contains_itself_is_refused():
    with pytest.raises(SchemaError, match="nested deeper than"):
        decoder(record("R", inner="R"))(b"")


def test_a_wide_tree_is_not_deep():
    decode = decoder(record("Tree", children=array("Tree")))
    assert decode(count(LEVELS_MAX) + bytes(LEVELS_MAX + 1)) == {"children": [{"children": []}] * LEVELS_MAX}


def test_a_chain_of_references_has_the_same_limit():
    chain = [record("T0", a="int"), *(record(f"T{level + 1}", a=f"T{level}") for level in range(LEVELS_MAX))]
    with pytest.raises(SchemaError, match="nested deeper than"):
        decoder(chain)


def test_a_block_of_empty_records_has_a_limit():
    file = io.BytesIO()
    fastavro.writer(file, record("E"), [], sync_marker=bytes(16))
    reader = AvroReader(io.BytesIO(file.getvalue() + count(1 << 50) + count(0) + bytes(16)))
    with pytest.raises(SchemaError, match="more than 1,000,000 records that take no bytes"):
        next(iter(reader))
