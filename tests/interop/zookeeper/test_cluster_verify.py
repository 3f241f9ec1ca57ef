"""``corral cluster verify`` on Apache's ensemble, also with a member of Corral."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import corral.sync
from corral.cli.main import corral as command
from tests.support.interop.networks import Loopback
from tests.support.interop.peers import ApacheServer, CorralServer
from tests.support.interop.real_ensemble import RealEnsemble
from tests.support.waiting import OUTSIDE_LIMIT_S

pytestmark = [pytest.mark.interop, pytest.mark.soak]


def verify(address: str) -> Result:
    return CliRunner().invoke(command, ["cluster", "verify", "--zookeeper", address])


def create(address: str, *paths: str) -> None:
    with corral.sync.connect(address, connect_timeout=OUTSIDE_LIMIT_S, session_timeout=40) as zk:
        for path in paths:
            zk.create(path, b"x" * 2000, parents=True)


def test_members_of_both_kinds_are_equal_until_one_runs_alone(tmp_path: Path) -> None:
    with RealEnsemble(tmp_path, Loopback(3), kind=ApacheServer) as ensemble:
        create(ensemble.address, *(f"/app/{number}" for number in range(20)))
        result = verify(ensemble.address)
        assert (result.exit_code, result.stdout.splitlines()[0]) == (0, "Ensemble: equal, 24 znodes on 3 members")
        assert "only 1 of the 3 members were found" in verify(ensemble.members[1].address).stdout

        ensemble.kill(1)
        ensemble.become(1, CorralServer)
        ensemble.start(1)
        ensemble.wait_until_all_serve()
        assert verify(ensemble.address).exit_code == 0, verify(ensemble.address).stdout

        ensemble.kill(1)
        with ApacheServer(ensemble.members[1].data_dir, port=ensemble.members[1].port) as alone:
            create(alone.address, "/app/alone")
            result = verify(ensemble.address)
    assert result.exit_code == 1
    assert result.stdout.startswith("Ensemble: differs at /app/alone: the znode does not exist on")
