"""The commands of the shell."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.cli.shell.commands import ensemble, quotas, reading, session, top, watching, writing
from corral.cli.shell.subtree import changing, looking

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.cli.shell.shell import Command

_ALL: Final[tuple[Command, ...]] = (
    *reading.COMMANDS,
    *writing.COMMANDS,
    *quotas.COMMANDS,
    *watching.COMMANDS,
    *ensemble.COMMANDS,
    *session.COMMANDS,
    *looking.COMMANDS,
    *changing.COMMANDS,
    *top.COMMANDS,
)

COMMANDS: Final[Mapping[str, Command]] = {command.name: command for command in _ALL}
"""All commands by name. Each module with commands has a tuple of its own."""
