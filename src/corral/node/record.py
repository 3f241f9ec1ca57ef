"""What a controller keeps beside its transaction log: the voters that it began with."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import REAL, FileSystem, replace_file, sync_path
from corral.system.errors import DiskError, StorageError
from corral.system.net.address import Address, parse_address

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_FILE: Final = "quorum.json"
_VERSION: Final = 1


@dataclass(frozen=True, slots=True)
class QuorumRecord:
    """The content of ``quorum.json``."""

    voters: Mapping[int, Address] = field(default_factory=dict)
    """Empty until the controller has found its quorum. Later changes of dynamic voters are in the transaction log."""
    is_dynamic: bool = True
    znodes: Mapping[str, str] = field(default_factory=dict, repr=False)
    """What a new cluster begins with: the SCRAM users of ``corral format``."""
    alone_in_epoch: int | None = None
    """The last epoch in which this controller was the only static voter."""

    @classmethod
    def read(cls, directory: Path) -> QuorumRecord | None:
        """None if there is no such file. Raises StorageError."""
        path = directory / _FILE
        try:
            stored = json.loads(path.read_bytes())
            if stored["version"] != _VERSION:
                raise StorageError(f"version {stored['version']} is unknown; a newer Corral has written it", path)
            voters = decode_voters(stored["voters"])
            return cls(voters, bool(stored["dynamic"]), dict(stored["znodes"]), stored.get("alone_in_epoch"))
        except FileNotFoundError:
            return None
        except OSError as error:
            raise DiskError("read the file", error, path) from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise StorageError(f"the file is damaged: {error!r}", path) from None

    def write(self, directory: Path, filesystem: FileSystem = REAL) -> None:
        """Create the directory if it is missing. Raises StorageError."""
        stored = {
            "version": _VERSION,
            "voters": encode_voters(self.voters),
            "dynamic": self.is_dynamic,
            "znodes": self.znodes,
            "alone_in_epoch": self.alone_in_epoch,
        }
        make_directory(directory, filesystem)
        replace_file(directory / _FILE, json.dumps(stored, indent=2).encode(), filesystem, mode=0o600)


def make_directory(directory: Path, filesystem: FileSystem) -> None:
    """Create a directory durably, unless it exists. Raises StorageError."""
    try:
        if not directory.is_dir():
            filesystem.make_directory(directory)
        sync_path(directory, filesystem)
    except OSError as error:
        raise DiskError("create the directory", error, directory) from error


def encode_voters(voters: Mapping[int, Address]) -> dict[str, str]:
    return {str(node_id): str(address) for node_id, address in sorted(voters.items())}


def decode_voters(stored: Mapping[str, str]) -> dict[int, Address]:
    """Raises ValueError."""
    return {int(node_id): parse_address(text) for node_id, text in stored.items()}
