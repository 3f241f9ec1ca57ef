"""What a recommended command repeats of the running one."""

import pytest

from corral.cli.advice import complete_advice
from corral.cli.clusters.scaling import balance
from corral.cli.messaging.group import group


@pytest.mark.parametrize(("given", "shown"), [("autossh", "autossh"), ("sshpass -p secret ssh", "SSH_COMMAND")])
def test_the_arguments_of_an_ssh_command_are_not_repeated(given, shown):
    with balance.make_context("balance", [".", "--ssh-command", given]):
        assert complete_advice("corral cluster status shop") == f"corral cluster status shop --ssh-command {shown}"


@pytest.mark.parametrize(
    "message",
    [
        "there is no group corral topic list",
        "Group corral doctor has members",
        "no user corral topic list, so run this: corral user list{}",
        "User:corral topic list may not read",
        "corral group list: it has members; see `corral group list{}`",
        "cannot delete corral group list",
    ],
)
def test_a_name_that_looks_like_a_command_gets_no_options(message):
    with group.commands["delete"].make_context("delete", ["corral group list", "-b", "shop:1"]):
        assert complete_advice(message.format("")) == message.format(" -b shop:1")
