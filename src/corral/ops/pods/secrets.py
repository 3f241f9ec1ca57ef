"""The Secrets that the chart mounts, and the files that a pod makes of them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.ops.container.volumes import path_of
from corral.system.input_files import read_input_text

if TYPE_CHECKING:
    from pathlib import Path

MOUNTS: Final = "/etc/corral"
AUTH: Final = "auth"
TLS: Final = "tls"
USERS: Final = "users"
AUTH_IN_USE: Final = "auth-in-use"
TLS_IN_USE: Final = "tls-in-use"
"""The last Job's copies of ``AUTH`` and ``TLS``; see :mod:`corral.ops.pods.rotation`."""

Secret = dict[str, str]


def mount_of(name: str) -> Path:
    """The directory of a Secret."""
    return path_of(MOUNTS) / name


def read_mounted() -> dict[str, Secret]:
    """The Secrets by the names of their directories. One that is not mounted is empty. Raises OSError."""
    return {name: _read(mount_of(name)) for name in (AUTH, TLS, USERS, AUTH_IN_USE, TLS_IN_USE)}


def _read(directory: Path) -> Secret:
    # The kubelet replaces all keys at once by changing this link.
    current = directory / "..data"
    paths = sorted((current.resolve() if current.exists() else directory).glob("*"))
    return {path.name: read_input_text(path, "latin-1") for path in paths if not path.name.startswith("..")}


def write_scratch(name: str, lines: list[str]) -> Path:
    """Write a file that only this user can read into the pod's own /tmp."""
    path = path_of("tmp") / name
    path.parent.mkdir(exist_ok=True)
    path.touch(mode=0o600)
    path.write_text("".join(f"{line}\n" for line in lines), "latin-1")
    return path


def write_certificates(directory: str, secret: Secret) -> Path:
    """Write the keys of a TLS Secret into a directory of /tmp, and return that."""
    for key in ("tls.key", "tls.crt", "ca.crt"):
        path = write_scratch(f"{directory}/{key}", [secret[key]])
    return path.parent
