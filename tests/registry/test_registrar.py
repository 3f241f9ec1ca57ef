"""How much work a registration does and where, and which stored text a client may use."""

import asyncio
import json

import pytest

from corral.registry.errors import Code, RegistryError
from corral.registry.formats import avro, protobuf
from corral.registry.formats.protobuf_identity import fingerprints
from corral.registry.formats.protobuf_text import print_file
from corral.schemas import protobuf_linking
from corral.schemas.protobuf_parser import parse_proto
from tests.support.registrar import MemoryRegistry


def proto(count, kind="int32"):
    fields = " ".join(f"{kind} f{number} = {number} [(big.rule).t1 = 1];" for number in range(2, count + 2))
    return f'syntax = "proto3"; import "big"; message M {{ big.T1 t = 1; {fields} }}'


def record(count, kind="int"):
    fields = [{"name": f"f{number}", "type": kind, "default": 0} for number in range(count)]
    return json.dumps({"type": "record", "name": "M", "fields": [{"name": "t", "type": "Big"}, *fields]})


BIG = {
    "PROTOBUF": 'syntax = "proto3"; package big;' + "".join(f"message T{n} {{ int32 t{n} = 1; }}" for n in range(2500)),
    "AVRO": json.dumps({"type": "enum", "name": "Big", "symbols": [f"SYMBOL_{number}" for number in range(6000)]}),
}


@pytest.mark.parametrize(
    ("kind", "make", "owner", "parser"),
    [("PROTOBUF", proto, protobuf_linking, "parse_proto"), ("AVRO", record, avro, "load_json")],
)
async def test_versions_and_their_import_are_parsed_once_and_not_under_the_lock(kind, make, owner, parser, monkeypatch):
    registry, texts, original = MemoryRegistry("FULL_TRANSITIVE"), [], getattr(owner, parser)
    monkeypatch.setattr(owner, parser, lambda text, **options: texts.append(text) or original(text, **options))
    references = [registry.plant("big", kind, BIG[kind])]
    for count in range(50):
        registry.plant("s", kind, make(count), references)
    await registry.register("s", kind, make(50), references)
    assert texts.count(BIG[kind]) == texts.count(make(0)) == 1
    texts.clear()
    assert (await registry.register("s", kind, make(51), references)).number == 52
    assert len(set(texts)) <= 2
    with pytest.raises(RegistryError, match="cannot read data of version 52"):
        await registry.register("s", kind, make(1, "double" if kind == "PROTOBUF" else "boolean"), references)
    assert not registry.calls_under_lock


@pytest.mark.parametrize("change", ["enum E { V? = 0; }", "option (rule) = ?;", 'option (rule) = "v?";'])
async def test_versions_with_the_same_fields_need_no_fingerprints(change, monkeypatch):
    registry, files = MemoryRegistry("NONE"), []
    monkeypatch.setattr(protobuf, "fingerprints", lambda *given: files.append(given) or fingerprints(*given))
    for number in range(5):
        text = f'syntax = "proto3"; message M {{ int32 a = 1; {change.replace("?", str(number))} }}'
        registry.plant("s", "PROTOBUF", print_file(parse_proto(text)))
    assert (await registry.register("s", "PROTOBUF", text.replace("4", "5"))).number == 6
    assert len(files) == 1


async def test_a_version_that_comes_while_a_request_waits_for_the_lock_counts():
    registry = MemoryRegistry()
    async with registry.lock:
        waiting = asyncio.create_task(registry.register("s", "AVRO", '"int"'))
        await asyncio.sleep(0)
        registry.plant("s", "AVRO", '"string"')
    with pytest.raises(RegistryError) as refusal:
        await waiting
    assert refusal.value.code is Code.INCOMPATIBLE


async def test_a_normalizing_serializer_gets_no_id_whose_text_counts_maps():
    """It would write the index of the entry for Inner."""
    entry = "message TagsEntry { option map_entry = true; string key = 1; bool value = 2; }"
    text = f'syntax = "proto3"; message M {{ repeated .M.TagsEntry tags = 1; {entry} message Inner {{}} }}'
    registry = MemoryRegistry()
    plain = await registry.register("s", "PROTOBUF", text)
    assert await registry.register("s", "PROTOBUF", text, normalize=True) is not plain


async def test_schemas_that_differ_only_in_an_undefined_option_or_a_late_digit_are_versions():
    registry = MemoryRegistry("NONE")
    for number in (1, 2):
        assert (await registry.register("p", "PROTOBUF", f"option (limit) = {number};")).number == number
        assert (await registry.register("j", "JSON", f'{{"maximum": 99999999999999999999.{number}}}')).number == number
