"""A registry that several tests share."""

import pickle

import pytest

from corral.schemas.registry import list_subjects, read_policy, register, write_policy
from corral.testing import SchemaRegistry


@pytest.mark.parametrize("name", ["first", "second"])
def test_the_shared_registry_is_new_for_each_test(schema_registry_shared, request, name):
    url = schema_registry_shared
    assert (list_subjects(url, deleted=True), read_policy(url, "mode", None)) == ([], {"mode": "READWRITE"})
    assert register(url, name, "Avro", '"int"' if name == "first" else '"string"').id == 1
    request.getfixturevalue("kafka_shared")
    assert list_subjects(pickle.loads(pickle.dumps(url))) == [name]
    write_policy(url, "mode", None, {"mode": "READONLY"})
    if name == "first":
        url.registry.stop()


@pytest.mark.parametrize("in_process", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_clearing_leaves_a_registry_that_works(kafka, in_process):
    with SchemaRegistry(f"localhost:{kafka.broker.port}", in_process=in_process) as registry:
        url = registry.url
        register(url, "s", "Avro", '"int"')
        for clear, text in ((kafka.broker.clear, '"string"'), (registry.clear, '"bytes"')):
            clear()
            assert register(url, "s", "Avro", text).id == 1
    kafka.broker.clear()
    assert not kafka.broker.topics()
