"""The command, the route, readiness and metrics agree on a quorum and on whether a server may stop."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock

import pytest

from corral.kafka.admin.acls import AclBinding, create_acls
from corral.kafka.admin.membership import await_broker, used_ids
from corral.kafka.admin.quorum import describe_quorum
from corral.kafka.admin.replicas import alter_reassignments
from corral.kafka.admin.safe_stop import StopCheck
from corral.kafka.client.client import KafkaClient
from corral.kafka.client.errors import RefusedError, UnavailableError
from corral.kafka.client.properties import ClientProperties
from corral.kafka.monitor.health import Readiness
from corral.kafka.protocol.messages import topics
from corral.kafka.protocol.partitions import TopicPartition
from corral.kafka.security.acls import Entry, Operation, Pattern, PatternType, Permission, ResourceType
from corral.ops.errors import OpsError
from corral.ops.processes.server_arguments import ServerArguments
from corral.ops.safe_stop.check import find_obstacles
from corral.system.quorum_view import LAG_MAX
from corral.zookeeper.program import make_program
from corral.zookeeper.quorum.ensemble import parse_ensemble
from corral.zookeeper.quorum.member_report import MemberReport, Progress
from corral.zookeeper.server.config import load
from tests.support.nodes import AUTHORIZER, Nodes
from tests.support.waiting import until
from tests.support.zookeeper.admin_port import get

if TYPE_CHECKING:
    from pathlib import Path


async def verdict(path: Path, port: int) -> str:
    """What the command and the route both say."""
    found, response = await asyncio.gather(find_obstacles(ServerArguments((str(path),))), get(port, "/safe-to-stop"))
    text = "\n".join(map(str, found))
    assert response == ((503, f"{text}\n") if found else (200, "ok\n"))
    return text


async def quorum_metrics(port: int) -> dict[str, float]:
    rows = [line.split() for line in (await get(port, "/metrics"))[1].splitlines() if line.startswith("corral_quorum_")]
    return {name.removeprefix("corral_quorum_"): float(value) for name, value in rows}


@pytest.mark.virtual_time
async def test_members_of_an_ensemble(tmp_path: Path) -> None:
    # No line has a client port, so a member knows of the others only through the leader.
    servers = "".join(f"server.{n}=127.0.0.1:2100{n}:2200{n}{':observer' * (n == 4)}\n" for n in range(1, 5))
    paths, peers = {n: tmp_path / str(n) / "zoo.cfg" for n in range(1, 5)}, {}
    async with AsyncExitStack() as stack:
        for n, path in paths.items():
            path.parent.mkdir()
            path.with_name("myid").write_text(str(n))
            ports = f"clientPort=2300{n}\nadmin.serverPort=2400{n}\nadmin.serverAddress=127.0.0.1\n"
            path.write_text(f"dataDir={path.parent}\ntickTime=2000\ninitLimit=10\nsyncLimit=50\n{ports}{servers}")
            peers[n] = make_program(load(path, environment={}))
            await peers[n].start()
            stack.push_async_callback(peers[n].stop)
        await until(lambda: all(peer.leader for peer in peers.values()))
        leader = peers[1].leader
        frozen, other = {1, 2, 3} - {leader}

        async def verdicts(*ids: int) -> list[str]:
            return await asyncio.gather(*(verdict(paths[n], 24000 + n) for n in ids))

        assert await verdicts(1, 2, 3, 4) == [""] * 4
        assert "3 of 3 in sync; lag by voter: 1=0, 2=0, 3=0" in (await get(24004, "/readyz?verbose"))[1]

        transport = peers[frozen].term._stream.transport
        await asyncio.sleep(0.1)
        transport.pause_reading()
        lost = f"the quorum would be lost: voter {frozen} does not follow the leader"
        assert await verdicts(leader, other, 4) == [lost, lost, ""]
        assert (await get(24000 + other, "/safe-to-stop?lenient"))[0] == 503
        found = await quorum_metrics(24000 + other)
        assert (found["leader_id"], found["voters_in_sync"], found[f'voter_in_sync{{voter="{frozen}"}}']) == (
            leader,
            2,
            0,
        )

        asyncio.get_running_loop().call_later(10, transport.resume_reading)
        assert await find_obstacles(ServerArguments((str(paths[other]),)), wait_s=60) == []

        await peers[frozen].stop()
        assert [each.cause for each in await find_obstacles(ServerArguments((str(paths[frozen]),)))] == ["unknown"]
        await peers[leader].stop()
        await until(lambda: peers[other].leader is None)
        assert await verdicts(other) == ["the quorum has no leader"]
        assert await quorum_metrics(24000 + other) == {"has_leader": 0, "leader_id": -1, "member_up": 0}


@pytest.mark.parametrize(
    ("voters", "more", "lags", "causes"),
    [
        (5, "", {1: 0, 2: 0, 3: 0, 4: 7}, []),
        (3, "", {1: 0, 2: 0, 3: LAG_MAX + 1}, ["degraded"]),
        (3, "", {}, ["unsupported"]),
        (2, "", {1: 0, 2: 0}, ["no-spare"]),
        (1, "", {1: 0}, ["alone"]),
        (3, "group.1=1:2:3\nweight.1=2", {1: 0, 2: 0, 3: 0}, ["no-spare"]),
        (3, "group.1=1:2:3\nweight.2=3", {1: 0, 2: 0}, []),
    ],
)
def test_rule_for_voter_1(voters: int, more: str, lags: dict[int, int], causes: list[str]) -> None:
    ensemble = parse_ensemble("".join(f"server.{n + 1}=secret{n}:1:2\n" for n in range(voters)) + more)
    text = MemberReport(1, 1, 1, 2.0, [ensemble], [Progress(sid, lag, 0) for sid, lag in lags.items()]).encode()
    assert "secret" not in text
    assert [each.cause for each in MemberReport.decode(text).obstacles()] == causes


@pytest.mark.parametrize(
    ("replicas", "isr", "minimum", "responding", "causes"),
    [
        ((1, 2, 3), (2, 3), 2, (1, 2, 3), []),
        ((1, 2, 3), (2,), 2, (1, 2, 3), ["degraded"]),
        ((1, 2, 3), (1, 2, 3), 2, (1, 2), ["degraded"]),
        ((1, 2, 3), (1,), 1, (1,), ["degraded"]),
        ((1, 2), (1, 2), 2, (1, 2, 3), ["no-spare"]),
        ((1,), (1,), 1, (1,), ["alone"]),
    ],
)
def test_rule_for_broker_1(replicas: tuple, isr: tuple, minimum: int, responding: tuple, causes: list[str]) -> None:
    check = StopCheck(1, responding, 1)
    check.add("t-0", replicas, isr, minimum)
    assert [each.cause for each in check.obstacles()] == causes
    assert "t-0" not in repr(check.obstacles(shows_names=False))


async def create(client: KafkaClient, name: str, *replicas: int) -> None:
    places = [topics.CreatableReplicaAssignment(partition_index=0, broker_ids=list(replicas))]
    topic = topics.CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=places)
    await client.request_controller(topics.CreateTopicsRequest(topics=[topic]), topics.CreateTopicsResponse)


@pytest.mark.virtual_time
async def test_nodes(tmp_path: Path) -> None:
    async with (
        Nodes(tmp_path, (1, 2, 3)) as nodes,
        KafkaClient(ClientProperties(bootstrap_servers=nodes.brokers[1])) as client,
    ):
        for n in (1, 2, 3):
            lines = (nodes.voters(1, 2, 3), "min.insync.replicas=2", f"admin.server.port=2400{n}")
            nodes.write(n, *lines, roles="broker,controller")
        await nodes.start(1, 2, 3)
        await create(client, "t", 1, 2, 3)
        await create(client, "single", 2)
        await asyncio.sleep(1)
        assert await verdict(nodes.path(1), 24001) == ""
        assert await verdict(nodes.path(2), 24002) == "single-0 would be offline; there is no spare replica"
        assert (await get(24002, "/safe-to-stop?lenient"))[0] == 200
        assert (await get(24003, "/readyz?verbose"))[1].startswith("ok\nQuorum: voter")

        # A replica that a reassignment adds, and that does not get into the ISR.
        first = nodes.running[1].broker
        first.replicas.on_leadership.remove(first.serving.replication.fetchers.leadership_changed)
        await alter_reassignments(client, {TopicPartition("single", 0): [1]})
        await until(lambda: first.metadata.partition("single", 0).replicas != [2] and first.replicas.find("single", 0))
        await asyncio.sleep(1)
        assert list(first.metadata.partition("single", 0).isr) == [2]
        assert Readiness().problems(first) == []
        assert await verdict(nodes.path(1), 24001) == ""
        first.replicas.on_leadership.append(first.serving.replication.fetchers.leadership_changed)

        # Only the controller of node 3 is gone.
        await nodes.running[3].member.stop()
        await asyncio.sleep(5)
        lost = "the quorum would be lost: voter 3 does not follow the leader"
        assert await verdict(nodes.path(1), 24001) == lost
        assert await verdict(nodes.path(3), 24003) == ""
        assert [(await get(port, "/readyz"))[0] for port in (24001, 24003)] == [200, 503]
        found = await quorum_metrics(24003)
        assert (found["has_leader"], found["member_up"], found["voters"], found["voters_in_sync"]) == (1, 0, 3, 2)
        assert (await describe_quorum(client)).view.in_sync == {1, 2}

        await nodes.stop(3)
        await asyncio.sleep(1)
        below = "t-0 would be below min.insync.replicas; not in sync or not responding: broker 3"
        assert await verdict(nodes.path(1), 24001) == f"{lost}\n{below}"

        await nodes.stop(2)
        await asyncio.sleep(30)
        assert "no leader" in (await describe_quorum(client, 0)).problem
        assert (await get(24001, "/safe-to-stop?lenient"))[0] == 503


@pytest.mark.virtual_time
async def test_a_broker_behind_nat_with_a_dedicated_controller(tmp_path: Path) -> None:
    async with Nodes(tmp_path, (1, 2)) as nodes:
        nodes.write(2, nodes.voters(2))
        inside = f"PLAINTEXT://{nodes.brokers[1]}"
        lines = (
            f"listeners=OUTSIDE://{nodes.brokers[2]},{inside}",
            f"advertised.listeners=OUTSIDE://{nodes.controllers[1]},{inside}",
            "listener.security.protocol.map=OUTSIDE:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name=PLAINTEXT",
        )
        path = nodes.write(1, nodes.voters(2), *lines, roles="broker")
        await nodes.start(1, 2)
        assert [each.cause for each in await find_obstacles(ServerArguments((str(path),)), 60)] == ["alone"]
        async with KafkaClient(ClientProperties(bootstrap_servers=nodes.brokers[2])) as client:
            assert await used_ids(client) == {1, 2}
            assert nodes.controllers[1] in str(await await_broker(client, 1, 1))


@pytest.mark.virtual_time
async def test_a_missing_right_is_named_and_not_waited_for(tmp_path: Path) -> None:
    async def check_refusal(reason: str) -> None:
        found = await find_obstacles(ServerArguments((str(nodes.path(1)),)))
        (obstacle,) = [each for each in found if each.cause != "alone"]
        # For this cause, `corral cluster restart` goes on while all members serve.
        assert obstacle.cause == "unsupported"
        assert reason in obstacle.text
        assert "needs Describe on the cluster" in obstacle.text

    async with (
        Nodes(tmp_path, (1,)) as nodes,
        KafkaClient(ClientProperties(bootstrap_servers=nodes.brokers[1])) as client,
    ):
        nodes.write(1, nodes.voters(1), AUTHORIZER, "allow.everyone.if.no.acl.found=true", roles="broker,controller")
        await nodes.start(1)
        await create(client, "t", 1)
        entry = Entry("User:ada", "*", Operation.READ, Permission.ALLOW)
        (
            await create_acls(client, [AclBinding(Pattern(ResourceType.TOPIC, "t", PatternType.LITERAL), entry)])
        ).complete()
        await asyncio.sleep(1)
        await check_refusal("the topic t is hidden")
        # ClusterAction is all that a broker needs for its work. Other users' ACLs end the default of allowing all.
        entry = Entry("User:ANONYMOUS", "*", Operation.CLUSTER_ACTION, Permission.ALLOW)
        cluster = Pattern(ResourceType.CLUSTER, "kafka-cluster", PatternType.LITERAL)
        (await create_acls(client, [AclBinding(cluster, entry)])).complete()
        await asyncio.sleep(1)
        await check_refusal("CLUSTER_AUTHORIZATION_FAILED")


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("error", "cause"),
    [(UnavailableError("connection refused"), "unknown"), (RefusedError("wrong password"), "unsupported")],
)
async def test_only_a_refused_login_ends_the_wait_for_a_broker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Exception, cause: str
) -> None:
    async with Nodes(tmp_path, (1,)) as nodes:
        nodes.write(1, nodes.voters(1), roles="broker,controller")
        await nodes.start(1)
        monkeypatch.setattr(KafkaClient, "open", AsyncMock(side_effect=error))
        found = await find_obstacles(ServerArguments((str(nodes.path(1)),)))
        assert [each.cause for each in found if str(error) in each.text] == [cause]


async def test_a_registry_is_not_taken_for_a_broker(tmp_path: Path) -> None:
    path = tmp_path / "schema-registry.properties"
    path.write_text("listeners=http://127.0.0.1:0\nkafkastore.bootstrap.servers=127.0.0.1:0\n")
    with pytest.raises(OpsError, match="schema registry"):
        await find_obstacles(ServerArguments((str(path),)))
