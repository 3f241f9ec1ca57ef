"""More applications work while each server is killed, and after the kill of their own active process."""

from functools import partial

import pytest

from tests.support.interop.applications import eventually, installed
from tests.support.interop.go_programs import build_go
from tests.support.interop.kazoo_clients import ClientFactory
from tests.support.interop.peers import HERE
from tests.support.ports import free_port

pytestmark = pytest.mark.soak


def start(deployment, application, main, *arguments):
    program = deployment.java(installed(application), main, deployment.address, *arguments)
    program.wait_for("Waiting for commands")
    return program


def expect(program, command, answer="ok"):
    eventually(partial(program.ask, command), answer)


def write(deployment, path, data):
    with ClientFactory(deployment.leader().address) as clients:
        client = clients()
        client.ensure_path(path)
        client.set(path, data.encode())


def test_hbase(deployment):
    active, regions, backup = (
        start(deployment, "hbase", "HbaseNode", role) for role in ("master", "regions", "master")
    )
    expect(active, "is-active", "true")
    regions.ask("create orders")
    for number in deployment.kill_each_server():
        regions.ask(f"put {number}")
    assert backup.ask("is-active") == "false"

    active.kill()
    expect(backup, "is-active", "true")
    regions.ask("create later")
    assert regions.ask("count") == "300"


def test_solr(deployment):
    ports = [free_port(), free_port()]
    first, second = (start(deployment, "solr", "SolrNode", port) for port in ports)
    first.ask("create")
    for number in deployment.kill_each_server():
        expect(second, f"add {number}")
    expect(second, "active-replicas", "4")
    assert second.ask("overseer") == f"127.0.0.1:{ports[0]}_solr"

    first.kill()
    expect(second, "overseer", f"127.0.0.1:{ports[1]}_solr")
    expect(second, "add 3")
    expect(second, "count", "400")


def test_bookkeeper(deployment):
    client = start(deployment, "bookkeeper", "BookkeeperNode")
    first, second = (start(deployment, "bookkeeper", "BookkeeperNode", free_port()) for _ in range(2))
    for _ in deployment.kill_each_server():
        expect(client, "write")
    port = free_port()
    start(deployment, "bookkeeper", "BookkeeperNode", port)

    first.kill()
    expect(client, f"ledgers-on 127.0.0.1:{port}", "3")
    second.kill()
    assert client.ask("read") == "300"


def test_helix(deployment):
    first, second = (start(deployment, "helix", "HelixNode", name) for name in ("a_1", "b_1"))
    for number in deployment.kill_each_server():
        first.ask(f"add table{number}")
        expect(second, "masters", f"{{a_1={2 * number + 2}, b_1={2 * number + 2}}}")
    assert [each.ask("is-controller") for each in (first, second)] == ["true", "false"]

    first.kill()
    expect(second, "masters", "{b_1=12}")
    assert second.ask("is-controller") == "true"


def test_dubbo(isolated):
    first = start(isolated, "dubbo", "DubboNode", "a", free_port())
    consumer = start(isolated, "dubbo", "DubboNode")
    expect(consumer, "call", "a")
    for _ in isolated.kill_each_server():
        assert consumer.ask("call") == "a"
    start(isolated, "dubbo", "DubboNode", "b", free_port())
    expect(consumer, "call", "a b")

    first.kill()
    assert consumer.ask("call") == "b"
    with ClientFactory(isolated.address) as clients:
        client = clients()
        eventually(lambda: len(client.get_children("/services/provider")), 1)


def test_elasticjob(isolated):
    first, second = (start(isolated, "elasticjob", "ElasticJobNode") for _ in range(2))
    for _ in isolated.kill_each_server():
        eventually(lambda: sorted(each.ask("shards") for each in (first, second)), ["[0, 1]", "[2, 3]"])

    first.kill()
    expect(second, "shards", "[0, 1, 2, 3]")


def test_spring_cloud(deployment):
    write(deployment, "/config/shop/greeting", "hello")
    first, second = (start(deployment, "spring", "SpringNode") for _ in range(2))
    assert second.ask("greeting") == "hello"
    for number in deployment.kill_each_server():
        write(deployment, "/config/shop/greeting", f"hello {number}")
        expect(second, "greeting", f"hello {number}")
        expect(second, "instances", "2")

    first.kill()
    expect(second, "instances", "1")


@pytest.mark.parametrize("language", ["go", "node", "rust"])
def test_a_client_keeps_its_lock_and_its_watch(deployment, language):
    if language == "go":
        command = [deployment.directory / "lock"]
        build_go(HERE / "go/lock", command[0])
    elif language == "node":
        command = ["env", f"NODE_PATH={installed('node')}/node_modules", "node", HERE / "node/lock.js"]
    else:
        command = [installed("rust") / "debug/lock"]
    write(deployment, "/lock", "")
    write(deployment, "/setting", "first")
    owner = deployment.start(language, *command, deployment.address)
    owner.wait_for("owns the lock")
    waiter = deployment.start(language, *command, deployment.address)
    waiter.wait_for("setting: first")
    with ClientFactory(deployment.address) as clients:
        client = clients()
        eventually(lambda: len(client.get_children("/lock")), 2)
    for number in deployment.kill_each_server():
        write(deployment, "/setting", str(number))
        for each in (owner, waiter):
            each.wait_for(f"setting: {number}")
    assert "owns the lock" not in waiter.log

    owner.kill()
    waiter.wait_for("owns the lock")
