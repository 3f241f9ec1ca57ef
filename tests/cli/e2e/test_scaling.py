"""A cluster of real processes grows and shrinks by its commands."""

import json
import shlex
import sys

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from tests.support.cli.recommendations import follow, message_of
from tests.support.cli.timeouts import lengthen_timeouts
from tests.support.ports import free_base_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def run(line, status=0, text=None):
    result = CliRunner().invoke(corral, shlex.split(line), input=text, catch_exceptions=False)
    assert status in (None, result.exit_code), f"{line}\n{result.output}"
    return result


@pytest.mark.parametrize(
    "kind",
    [
        "--kraft --secure",
        pytest.param("", marks=pytest.mark.soak),
        pytest.param("--kraft --secure --on 127.0.0.1", marks=pytest.mark.soak),
    ],
)
def test_a_broker_is_added_filled_and_removed(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    on, admin = f"--port {free_base_port()}", "shop/admin.properties"
    remote = []
    if "--on" in kind:
        # Advice has placeholders for these, because their arguments could be secret.
        remote = [f"sh {tmp_path}/ssh", f"{sys.executable} -m corral"]
        (tmp_path / "ssh").write_text('for last; do :; done; echo Welcome; exec sh -c "$last"')
        monkeypatch.setenv("CORRAL_SSH_COMMAND", remote[0])
        monkeypatch.setenv("CORRAL_REMOTE_COMMAND", remote[1])
        kind += f" --at {tmp_path}/hosts"
        on, admin = "--on 127.0.0.1", "shop-admin.properties"
    client = f"--command-config {admin}" if kind else "-b shop"
    written = run(f"cluster init shop --brokers 1 --servers 1 --base-port {free_base_port()} {kind}")
    lengthen_timeouts(tmp_path)
    try:
        follow(written.output, "cluster start", *remote)
        run(f"topic create t --partitions 4 {client}")
        records = [str(number) for number in range(100)]
        run(f"topic produce t {client}", text="\n".join(records))
        assert "--rack needs broker.rack" in run(f"cluster add-broker shop --rack a {on}", 1).output
        added = run(f"cluster add-broker shop {on}").output
        assert "Broker 2 has joined" in added
        plan = run("cluster balance shop --dry-run --json").stdout
        assert [json.loads(line)["new"] for line in plan.splitlines()] == [[2], [2]]
        assert "0 -> 2" in run("cluster balance shop --throttle 1000000 --moves-per-broker 1").stdout
        assert "Nothing to move" in run("cluster balance shop").output
        if kind:
            assert "node 1 is a voter" in run("cluster remove-broker shop --id 1", 1).output
        assert "drained, but still runs" in run(f"cluster remove-broker --id 2 --wait 0 {client}", 1).output
        follow(run("cluster balance shop").output, "cluster drain", *remote)
        assert "without a throttle" in run("cluster balance shop --no-throttle --dry-run").output
        assert "To copy: 2 replicas" in follow(added, "cluster balance", *remote)
        # The advice has to find the login that the cluster's directory has.
        run(f"topic create wide --replication-factor 2 {client}")
        wait_until(lambda: "lower the copies" in run("cluster drain shop --id 2 --dry-run", None).output)
        follow(run("cluster drain shop --id 2", 1).output, "topic reassign")
        wait_until(lambda: run("cluster drain shop --id 2 --dry-run", None).exit_code == 0)
        assert "Its files stay" in follow(message_of("ops/cluster/brokers.py", "cluster remove", "shop", 2), "cluster")
        run("cluster remove-broker shop --id 2")
        assert "1 broker runs" in run("cluster status shop").output
        assert sorted(run(f"topic consume t {client}").stdout.split()) == sorted(records)
    finally:
        run("cluster stop shop")
