"""The commands of docs/operations/secure-cluster.md print what the page shows."""

import asyncio
import os
import re
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from corral.console.detection import is_for_brokers
from corral.kafka.client.properties import read_client_properties
from corral.ops.cluster_names import find_addresses
from tests.support.cli.timeouts import lengthen_timeouts
from tests.support.interop.peers import free_base_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import LIMIT_S

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PAGE = (REPOSITORY / "docs" / "operations" / "secure-cluster.md").read_text(encoding="utf-8")
# Several machines: tests/interop/kafka/test_cluster_ssh.py.
PAGE = PAGE.partition("## On three machines")[0]
COMMAND = re.compile(r"^\$ (.*)\n((?:[^$`].*\n)*)", re.MULTILINE)


@pytest.mark.soak  # CI starts a secured node in test_cluster_ssh.py, and follows the guide in test_docs_securing.py.
def test_the_page_leads_to_a_secured_cluster(tmp_path):
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}

    def run(command):
        options = {"cwd": tmp_path, "env": environment, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(command, shell=True, text=True, timeout=4 * LIMIT_S, check=False, **options)

    (init, _), *steps, (stop, _) = COMMAND.findall(PAGE)
    servers = re.search(r"Connect: +(\S+)", run(init.replace("9092", free_base_port())).stdout)[1]
    lengthen_timeouts(tmp_path)

    def localize(text):
        return re.sub(r"(127\.0\.0\.1:909\d,?)+", servers, text)

    (tmp_path / "alice.properties").write_text(localize(re.search(r"```properties\n(.*?)```", PAGE, re.DOTALL)[1]))
    for name in ("admin.properties", "brokers/1/server.properties", "brokers/1/node.pem"):
        assert stat.S_IMODE((tmp_path / "shop" / name).stat().st_mode) == 0o600
    try:
        for command, expected in steps:
            done = run(localize(command))
            assert (done.returncode != 0) == expected.startswith("Error"), f"{command}\n{done.stdout}"
            assert expected.partition("...")[0] in done.stdout, command
        assert not re.search("ERROR|another broker", run("corral doctor shop/brokers/1/server.properties").stdout)
        # alice has no ACL for the cluster, so she cannot reach the metadata through a controller.
        shell = "corral shell --zookeeper shop --client-configuration {}.properties ls /brokers/topics/orders"
        assert run(shell.format("shop/admin")).stdout == "[partitions]\n"
        assert run(shell.format("alice")).returncode != 0
        # A controller responds to ApiVersions, but the console must not take it for a broker.
        tls = read_client_properties(tmp_path / "shop/admin.properties").tls.current()
        kinds = [find_addresses(tmp_path / "shop", service)[0] for service in ("broker", "server")]
        assert [asyncio.run(is_for_brokers(addresses, tls)) for addresses in kinds] == [True, False]
    finally:
        assert run(stop).returncode == 0
