"""A record's indexes name the message that they name for Java. The bytes are those of Confluent's serializer 8.2.0."""

import json

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet

from corral.schemas.collection import Schemas
from corral.schemas.encoding import Encoder
from corral.schemas.kinds import SchemaError, make_protobuf_of_descriptors, make_schema
from corral.schemas.protobuf_linking import Linker
from tests.support.schema_registry import json_server

NESTED = """
    message Paid { string order_id = 1; int64 cents = 2; }
    message Refunded { string order_id = 1; int64 refund_cents = 2; }
    message Cancelled { string order_id = 1; int64 reason_code = 2; string reason = 3; }"""
WITH_MAP = f'syntax = "proto3"; package shop; message Order {{ map<string, string> labels = 1; {NESTED} }}'
WITH_ENTRY = WITH_MAP.replace(
    "map<string, string> labels = 1;",
    "repeated LabelsEntry labels = 1;"
    " message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }",
)
DATA = bytes.fromhex("0a014110f403")
REFUND = {"order_id": "A", "refund_cents": "500"}


def framed(schema_id, index, data=DATA):
    return bytes([0, 0, 0, 0, schema_id, 4, 0, index << 1]) + data


def read(schemas, data, given=None):
    return schemas.decode("t", "value", data, (), given, "schema").value


@pytest.fixture(scope="module")
def registry():
    texts = {"1": WITH_MAP, "2": WITH_ENTRY}
    with json_server(lambda _, parts, __: {"schemaType": "PROTOBUF", "schema": texts[parts[-1]]}) as url:
        yield url


@pytest.mark.parametrize(("schema_id", "index"), [(1, 1), (2, 2)])
def test_the_stored_text_decides(registry, schema_id, index, caplog):
    schemas, record = Schemas(registry), framed(schema_id, index)
    assert schemas.encoder_by_id(schema_id, "Order.Refunded").encode(json.dumps(REFUND)) == record
    assert read(schemas, record) == read(schemas, record, Encoder(make_schema("protobuf", WITH_MAP))) == REFUND
    assert caplog.text.count("Java means shop.Order.Refunded") == (schema_id == 1)


def test_a_group_has_no_index_either():
    text = 'syntax = "proto2"; message M { optional group G = 1 { optional int32 a = 1; } message Inner {} }'
    assert make_schema("protobuf", text).messages == {"M": (0,), "M.Inner": (0, 0)}


def test_the_records_of_releases_are_read_by_an_option(registry, monkeypatch):
    """They counted the map, so Refunded was 0.2."""
    assert "reason_code" in read(Schemas(registry), framed(1, 2))
    # Java has no message 0.3, so that one needs no option.
    assert "reason_code" in read(Schemas(registry), framed(1, 3))
    monkeypatch.setenv("CORRAL_PROTOBUF_INDEXES", "protoc")
    schemas = Schemas(registry)
    assert read(schemas, framed(1, 2)) == read(schemas, framed(2, 2)) == REFUND
    assert schemas.encoder("t", "value", original=framed(1, 2)).encode(json.dumps(REFUND)) == framed(1, 2)
    assert schemas.encoder_by_id(1, "Refunded").encode(json.dumps(REFUND)) == framed(1, 1)
    monkeypatch.setenv("CORRAL_PROTOBUF_INDEXES", "old")
    with pytest.raises(SchemaError, match="java or protoc"):
        read(Schemas(registry), framed(1, 2))


def test_a_descriptor_set_counts_as_protoc_does_and_warns(registry, caplog, monkeypatch):
    compiled = FileDescriptorSet(file=[Linker({}).link("a", WITH_ENTRY).descriptor]).SerializeToString()
    given = Encoder(make_protobuf_of_descriptors(compiled, ""))
    assert read(Schemas(), framed(2, 2), given) == REFUND
    assert "is read as shop.Order.Refunded. Java means shop.Order.Cancelled" in caplog.text
    assert read(Schemas(registry), framed(1, 1), given) == REFUND
    monkeypatch.setenv("CORRAL_PROTOBUF_INDEXES", "java")
    assert read(Schemas(), framed(1, 1), Encoder(make_protobuf_of_descriptors(compiled, ""))) == REFUND


def test_without_the_stored_text_the_fields_of_a_record_can_decide(caplog):
    given = Encoder(make_schema("protobuf", WITH_MAP.replace("int64 cents = 2;", "int64 cents = 2; bool cash = 4;")))
    assert read(Schemas(), framed(1, 1), given) == REFUND
    assert read(Schemas(), framed(2, 1, b"\x20\1"), given) == {"cash": True}
    assert "is read as shop.Order.Paid" in caplog.text
