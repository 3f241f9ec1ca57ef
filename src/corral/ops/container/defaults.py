"""Tells the commands in a container about its server, because they get neither its files nor its derived variables."""

from __future__ import annotations

import json
import logging
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from corral.ops.processes.broker_arguments import BrokerArguments

log = logging.getLogger(__name__)

VARIABLE: Final = "CORRAL_DEFAULTS"
"""Names the file."""


class Defaults(NamedTuple):
    """The arguments that a command gets if it names no server."""

    configuration: str = ""
    """The zoo.cfg or server.properties."""
    znodes: Sequence[str] = ()
    """The directories with the transaction logs and the snapshots of a member or controller."""
    clients: Sequence[Mapping[str, str]] = ()
    """Groups of options. A command gets the first group of which it has all options."""
    bootstrap: str = ""
    """The container's own value of CORRAL_BOOTSTRAP. Another one names another cluster."""


def read_defaults(environment: Mapping[str, str]) -> Defaults | None:
    """None outside a container, and before its server has started."""
    try:
        return Defaults(**json.loads(Path(environment[VARIABLE]).read_bytes()))
    except (KeyError, OSError, ValueError, TypeError):
        return None


def write_defaults(environment: Mapping[str, str], defaults: Defaults) -> None:
    """A failure is only logged, because the server does not need the file."""
    if path := environment.get(VARIABLE):
        own = defaults._replace(bootstrap=environment.get("CORRAL_BOOTSTRAP", ""))
        _write(Path(path), json.dumps(own._asdict()))


def write_broker_file(environment: Mapping[str, str], arguments: BrokerArguments) -> str:
    """Write the settings of a broker beside the defaults, and return the path. Empty if there is no such file."""
    # Imported here because a coordination server starts sooner without them.
    from corral.system.settings.sources import entries_of_file
    from corral.zookeeper.server.config.rewriting import escaped

    if VARIABLE not in environment or arguments.has_own_zookeeper:
        return ""
    entries = [
        *(entries_of_file(arguments.properties) if arguments.properties else ()),
        *arguments.entries(environment),
    ]
    settings = {entry.name: entry.text for entry in entries}
    if "node.id" in settings:
        # The default of a broker without a file.
        settings.pop("broker.id", None)
    # `corral recover` runs the node's services, while the process that holds the pod idle has this port.
    settings.pop("admin.server.port", None)
    path = Path(environment[VARIABLE]).with_name("server.properties")
    return str(path) if _write(path, "".join(f"{key}={escaped(text)}\n" for key, text in settings.items())) else ""


def _write(path: Path, text: str) -> bool:
    try:
        # It may have passwords.
        path.unlink(missing_ok=True)
        path.touch(mode=0o600, exist_ok=False)
        path.write_text(text, "utf-8")
    except OSError as error:
        log.info("commands in this container must name their server, because of %s", error)
        return False
    return True
