"""How to install the optional libraries."""

from __future__ import annotations

import re
import shlex
import sys


def install_hint(extra: str) -> str:
    """The command that adds the libraries of an extra to the running interpreter.

    It names the libraries, not ``corral[extra]``: in a public registry that name is not this project's.
    """
    # Imported here because it is slow, and only a failure needs it.
    from importlib.metadata import PackageNotFoundError, requires

    try:
        declared = requires("corral") or []
    except PackageNotFoundError:
        declared = []
    libraries = [line.partition(";")[0].strip() for line in declared if re.search(f"extra == .{extra}.$", line)]
    command = shlex.join([sys.executable, "-m", "pip", "install", *(libraries or [f".[{extra}]"])])
    return command if libraries else f"{command} in the checkout of Corral"
