"""Apache Avro and protobuf-java judge the registry's verdicts, texts and descriptors for random schemas."""

import base64
import json
import random
import subprocess
from collections import Counter

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from grpc_tools import protoc

from corral.registry.formats.base import Source
from corral.registry.formats.parsing import compare, load, parse
from corral.schemas.kinds import make_protobuf
from corral.schemas.protobuf_indexes import list_messages
from tests.support.interop.java_programs import compiled
from tests.support.interop.peers import PEERS
from tests.support.random_schema_texts import avro_text, protobuf_text

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def judge():
    command = compiled("SchemaJudge", PEERS / "schemas")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as java:

        def ask(**request):
            print(json.dumps(request), file=java.stdin, flush=True)
            return json.loads(java.stdout.readline())

        yield ask


@pytest.mark.parametrize("count", [1000, pytest.param(10_000, marks=pytest.mark.soak)])
def test_javas_reader_reads_what_the_registry_calls_compatible(judge, count):
    noise, outcomes = random.Random(count), Counter()
    for seed in range(count):
        pair = {"reader": avro_text(seed, noise), "writer": avro_text(seed, noise)}
        reader, writer = (load(Source("AVRO", text)) for text in pair.values())
        problems, java = compare(reader, writer), judge(**pair)
        assert reader.text == java["text"]
        if not problems:
            assert (java["verdict"], java["failure"]) == ("COMPATIBLE", ""), pair
        elif java["verdict"] == "COMPATIBLE" and not java["failure"]:
            # Java's reader bears some wrong defaults, and makes an empty array of null.
            assert all("is not a value of its type" in problem.reason for problem in problems), (pair, problems)
        outcomes[bool(problems), java["verdict"]] += 1
    assert outcomes[False, "COMPATIBLE"] > count / 5 < outcomes[True, "INCOMPATIBLE"]
    assert outcomes[True, "COMPATIBLE"] > count / 100


@pytest.mark.parametrize("count", [30, pytest.param(500, marks=pytest.mark.soak)])
def test_java_and_corral_read_each_others_protobuf_messages(judge, count, tmp_path):
    """The writer's classes come from protoc and the original text. The readers have only what the registry serves."""
    for seed in range(count):
        text, names = protobuf_text(random.Random(seed))
        (tmp_path / "a.proto").write_text(text)
        assert not protoc.main(["", f"-I{tmp_path}", f"-o{tmp_path}/set", "a.proto"])
        (generated,) = FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file
        file = base64.b64encode(generated.SerializeToString()).decode()
        stored = parse(Source("PROTOBUF", random.Random(seed).choice((text, file))))
        schema = make_protobuf({"a.proto": stored.text}, "", None)
        assert (stored.objection, sorted(schema.messages)) == (None, sorted(names))
        for path, name in list_messages(generated).items():
            written, own_path = judge(file=file, path=path, seed=seed), schema.messages[name]
            value = schema.decode(base64.b64decode(written["data"]), own_path)
            assert (written["name"], json.loads(written["json"])) == (name, value)
            data = base64.b64encode(schema.encode(value, own_path)).decode()
            read = judge(file=stored.formatted("serialized"), path=own_path, data=data)
            assert (read["name"], json.loads(read["json"])) == (name, value)
