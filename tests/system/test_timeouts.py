"""One variable scales the timeouts that Corral chooses itself."""

import pytest
from click.testing import CliRunner

from corral.cli.main import corral
from corral.system import timeouts

RELEASED_S = {"probe_s": 2, "query_s": 5, "connect_s": 10, "request_s": 10, "change_s": 20, "stop_s": 10}
RELEASED_S |= {"remote_s": 30, "job_s": 60}


@pytest.mark.parametrize(("text", "factor"), [("", 1), (" 2.5 ", 2.5), ("1000", 1000)])
def test_each_kind_is_scaled(monkeypatch, text, factor):
    monkeypatch.setenv("CORRAL_TIMEOUT_SCALE", text)
    assert {kind: getattr(timeouts, kind)() / factor for kind in RELEASED_S} == RELEASED_S


@pytest.mark.parametrize("text", ["0", "0.5", "-1", "nan", "inf", "1001", "2,5", "slow"])
def test_a_wrong_scale_is_refused_before_a_command_runs(monkeypatch, tmp_path, text):
    monkeypatch.setenv("CORRAL_TIMEOUT_SCALE", text)
    result = CliRunner().invoke(corral, ["ensemble", "init", str(tmp_path / "new")])
    assert result.exit_code == 2
    assert f"CORRAL_TIMEOUT_SCALE must be a number from 1 to 1000, not '{text}'" in result.output
    assert not (tmp_path / "new").exists()
