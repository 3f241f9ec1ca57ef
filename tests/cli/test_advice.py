"""What a recommended command repeats of the running one."""

import pytest

from corral.cli.advice import complete_advice
from corral.cli.clusters.scaling import balance


@pytest.mark.parametrize(("given", "shown"), [("autossh", "autossh"), ("sshpass -p secret ssh", "SSH_COMMAND")])
def test_the_arguments_of_an_ssh_command_are_not_repeated(given, shown):
    with balance.make_context("balance", [".", "--ssh-command", given]):
        assert complete_advice("corral cluster status shop") == f"corral cluster status shop --ssh-command {shown}"
