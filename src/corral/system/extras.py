"""How to install the optional libraries."""

from __future__ import annotations

import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path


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
    command = shlex.join([*_installer(), *(libraries or [f".[{extra}]"])])
    return command if libraries else f"{command} in the checkout of Corral"


def _installer() -> list[str]:
    """The start of a command that installs into this environment. Those of uv and pipx may have no pip."""
    prefix = Path(sys.prefix)
    if (prefix / "pipx_metadata.json").exists():
        # Unlike pip, this also makes `pipx reinstall` keep the libraries.
        return ["pipx", "inject", *(["--global"] if prefix.is_relative_to("/opt/pipx") else []), prefix.name]
    if find_spec("pip") is not None:
        return [sys.executable, "-m", "pip", "install"]
    settings = prefix / "pyvenv.cfg"
    if settings.exists() and re.search(rb"(?m)^uv *=", settings.read_bytes()):
        return ["uv", "pip", "install", "--python", sys.executable]
    return ["pip", "--python", sys.executable, "install"]
