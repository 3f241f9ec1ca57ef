"""Schemas of a registry load with all their references, or the task stays before the record."""

from __future__ import annotations

import json

import pytest
from confluent_kafka import Producer

from corral.registry.records import schema_record
from corral.system.clock import Clock
from corral.system.http.users import Role, make_user
from corral.testing import Broker, SchemaRegistry
from corral.timeline.decoding import UnreadableError, make_decoder
from corral.timeline.errors import TimelineError
from tests.support.timeline_messages import druid, sent, short, store, stored_rows


def schema(text, *references, kind="AVRO"):
    listed = [{"name": name, "subject": name, "version": 1} for name in references]
    return {"schemaType": kind, "schema": text, "references": listed}


def avro(name, type_, *references, **more):
    field = {"name": "f", "type": type_} | more
    return schema(json.dumps({"type": "record", "name": name, "fields": [field]}), *references)


def proto(text, *references):
    return schema(f'syntax = "proto3"; {text}', *references, kind="PROTOBUF")


STORED = {
    (1, "s1"): avro("A", "B", "B"),
    (11, "B"): avro("B", "C", "C"),
    (12, "C"): avro("C", "string", default=None) | {"deleted": True},
    (2, "s2"): proto(
        'import "b.proto"; import "google/type/date.proto"; import "confluent/meta.proto";'
        'import "confluent/type/decimal.proto"; message A { int64 n = 1; string user_name = 2; B b = 3;'
        'google.type.Date day = 4; confluent.type.Decimal price = 5 [(confluent.field_meta) = {doc: "net"}];'
        "map<int32, int64> sizes = 6; repeated uint64 ids = 7; }",
        "b.proto",
    ),
    (13, "b.proto"): proto('import "c.proto"; message B { C c = 1; }', "c.proto"),
    (14, "c.proto"): proto("message C { bool ok = 1; }"),
    (3, "s3"): avro("A", "nothing"),
    (4, "s4"): avro("A", "Gone", "Gone"),
}
PROTO_HEADER = b"\0\0\0\0\x02\0"


@pytest.fixture(scope="module")
def server():
    """The schemas go straight into the topic, because the registry would refuse the broken ones."""
    with Broker() as broker, SchemaRegistry(broker.address) as running:
        producer = Producer({"bootstrap.servers": broker.address})
        for (number, subject), fields in STORED.items():
            key, value = schema_record(subject, 1, fields | {"id": number})
            producer.produce("_schemas", value, key)
        assert not producer.flush(60)
        del producer
        yield broker, running


@pytest.fixture
def registry(server, monkeypatch):
    return server[1].url


def test_a_task_waits_for_its_registry(server, registry):
    class Restarting(Clock):
        def sleep(self, _):
            server[1].start()

    server[1].stop()
    decode = make_decoder(short(format={"type": "avro", "registry": registry}).format, clock=Restarting())
    assert decode(b"\0\0\0\0\x0c\x04ab") == [{"f": "ab"}]
    with pytest.raises(UnreadableError):
        decode(b"\0\0\0\0\x0czz")


def test_references_form_a_tree(registry):
    decode = make_decoder(short(format={"type": "avro", "registry": registry}).format)
    assert decode(b"\0\0\0\0\x01\x04ab") == [{"f": {"f": {"f": "ab"}}}]
    decode = make_decoder(short(format={"type": "protobuf", "registry": registry}).format)
    price, sizes, ids = b"\x2a\x05\x0a\x01\x7b\x18\x02", b"\x32\x04\x08\x01\x10\x02", b"\x3a\x01\x09"
    assert decode(PROTO_HEADER + b"\x1a\x02\x0a\x00" + price + sizes + ids) == [
        {"n": 0, "user_name": "", "b": {"c": {"ok": False}}, "price": "1.23", "sizes": {"1": 2}, "ids": [9]}
    ]


def test_druids_specification_gets_druids_names(registry, tmp_path):
    given = druid(
        {"type": "protobuf", "protoBytesDecoder": {"type": "schema_registry", "url": registry}},
        dimensionsSpec={"dimensions": ["userName", "user_name", "n"]},
    )
    store(tmp_path, given, [sent(PROTO_HEADER + b"\x12\x03ann")])
    assert stored_rows(tmp_path) == [("ann", "ann", None)]


@pytest.mark.parametrize(
    ("number", "problem"), [(3, "cannot be used"), (4, "does not have subjects/Gone"), (5, "401"), (6, "ids/6")]
)
def test_a_schema_that_cannot_be_loaded_stops_the_task(
    number, problem, server, registry, tmp_path, monkeypatch, request
):
    if problem == "401":
        (tmp_path / "users").write_text(make_user("ann", Role.VIEWER, "pw").line)
        (tmp_path / "properties").write_text(f"registry.users={tmp_path / 'users'}")
        guarded = SchemaRegistry(server[0].address, properties=tmp_path / "properties")
        request.addfinalizer(guarded.stop)
        guarded.start()
        registry = guarded.url
    monkeypatch.setattr("corral.timeline.decoding._REGISTRY_S", -1)
    format_ = {"type": "avro", "registry": registry}
    message = b"\0" + number.to_bytes(4, "big") + b"\x04ab"
    with pytest.raises(TimelineError, match=f"clicks-3 at offset 0: .*{problem}"):
        store(tmp_path, short(format=format_), [sent(message)])
    decode = make_decoder(short(format=format_ | {"skip_unknown_schemas": True}).format)
    with pytest.raises(UnreadableError if number == 6 else TimelineError):
        decode(message)
