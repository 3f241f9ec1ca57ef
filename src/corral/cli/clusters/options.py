"""The options that ``corral ensemble`` and ``corral cluster`` share."""

import functools
import shlex
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import click

from corral.cli.options import option_group
from corral.cli.output import TERMINAL
from corral.ops.cluster.cluster_files import cluster_configurations
from corral.ops.cluster.ensemble_files import member_configurations
from corral.ops.cluster.members import Remote
from corral.ops.cluster.rollout import Rollout
from corral.ops.cluster.targets import redirection


def checked_target(target: Path) -> Path:
    """Refuse a target that is for another command, and name that command."""
    context = click.get_current_context()
    is_cluster = context.parent is not None and context.parent.command.name == "cluster"
    verb = context.command.name or ""
    is_own = (cluster_configurations if is_cluster else member_configurations)(target)
    if not is_own and verb in ("start", "stop", "restart", "status") and (advice := redirection(target, verb)):
        raise click.ClickException(advice)
    return target


target_argument = click.argument(
    "target", type=click.Path(exists=True, path_type=Path), callback=lambda _, __, target: checked_target(target)
)


def remote_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options for commands on other hosts to a command, which gets a :class:`Remote`."""

    @click.option(
        "--remote-command",
        envvar="CORRAL_REMOTE_COMMAND",
        show_envvar=True,
        default="corral",
        show_default=True,
        help="The command for corral on the hosts. PATH is often shorter over ssh than in a terminal.",
    )
    @click.option(
        "--ssh-command",
        envvar="CORRAL_SSH_COMMAND",
        show_envvar=True,
        default="ssh",
        show_default=True,
        help="The command for ssh, with its options.",
    )
    @functools.wraps(command)
    def with_remote(remote_command: str, ssh_command: str, **others: object) -> None:
        try:
            words = tuple(shlex.split(ssh_command))
        except ValueError as error:
            raise click.BadParameter(f"{ssh_command!r}: {error}", param_hint="--ssh-command") from error
        if not words:
            raise click.BadParameter("the command is missing", param_hint="--ssh-command")
        command(remote=Remote(words, remote_command), **others)

    return with_remote


listen_options = option_group(
    click.option("--host", default="127.0.0.1", show_default=True, help="The address to listen on."),
    click.option("--base-port", type=click.IntRange(1, 65000), help="The first port.  [default: free ports]"),
)


all_option = click.option(
    "--all", "is_new", is_flag=True, help="Also restart the servers that the last, unfinished run has restarted."
)


def roll(target: Path, restart: Callable[[Rollout], bool], *, is_new: bool) -> NoReturn:
    """Run a rolling restart, and exit with its status. One that fails or is interrupted can be continued."""
    rollout = Rollout(TERMINAL, target)
    if is_new:
        rollout.forget()
    if not restart(rollout):
        sys.exit(1)
    rollout.forget()
    sys.exit(0)
