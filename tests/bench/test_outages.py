"""The schedule of real outages keeps its promises, and its checker can fail."""

import pytest
from bench.kafka.outages.application import judge
from bench.kafka.outages.schedule import METADATA_DISK, Fate, draw


def test_each_outage_is_decidable_and_leaves_a_copy_whole():
    outages = [draw(1, number) for number in range(1, 1000)]
    assert {back.fate for outage in outages[:50] for back in outage.returns} == set(Fate)
    for outage in outages:
        voters = [back.fate for back in outage.returns if METADATA_DISK in back.disks]
        assert Fate.WHOLE in voters
        assert sum(fate not in (Fate.WHOLE, Fate.UNSYNCED_LOST) for fate in voters) <= 1
        assert not any(back.rolls_voter_back for back in outage.returns[:-1])


@pytest.mark.parametrize(
    ("inputs", "outputs", "lost", "repeated"),
    [
        pytest.param("1 2 3 4", "1/a 2/b 3/c", 0, 0, id="the output lags"),
        pytest.param("1 2 3", "1/a 2/b 3/c 4/c", 0, 0, id="the output was read further"),
        pytest.param("1 3", "1/a 3/c", 1, 0, id="an acknowledged input is gone"),
        pytest.param("1 2 4", "1/a 2/b 3/c 4/c", 1, 0, id="a consumed input is gone"),
        pytest.param("1 2 3", "1/a 3/c", 1, 0, id="an input is skipped"),
        pytest.param("1 2 3", "1/b 2/b 3/c", 1, 0, id="a commit is lost and done again"),
        pytest.param("1 2 3", "1/a 2/b 2/c 3/c", 0, 1, id="an aborted output is visible"),
        pytest.param("1 2 2", "1/a 2/b", 0, 1, id="an input is stored twice"),
        pytest.param("", "", 3, 0, id="all is gone"),
    ],
)
def test_the_checker(inputs, outputs, lost, repeated):
    acknowledged = {("input", 0): ["1", "2"], ("output", 0): ["1/a"]}
    verdict = judge(acknowledged, {("input", 0): inputs.split(), ("output", 0): outputs.split()})
    assert (verdict.lost, verdict.repeated) == (lost, repeated)
