"""The files of a checkout, as Git sees them."""

from __future__ import annotations

import hashlib
import os
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def _git(root: Path, *arguments: str) -> list[str]:
    output = subprocess.run(["git", *arguments], cwd=root, stdout=subprocess.PIPE, check=True).stdout
    return [os.fsdecode(entry) for entry in output.split(b"\0") if entry]


def list_files(root: Path) -> list[str]:
    """List the files that exist and that Git does not ignore, committed or not."""
    listing = ("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if (root / ".git").exists():
        names = _git(root, *listing)
    else:
        # A copy without history still has .gitignore.
        with tempfile.TemporaryDirectory() as empty:
            _git(root, "init", "--quiet", "--bare", empty)
            names = _git(root, f"--git-dir={empty}", "--work-tree=.", *listing)
    return sorted({name for name in names if (root / name).is_file()})


def hash_files(root: Path) -> dict[str, str]:
    """Return the hash of each file's content, by its path."""
    return {name: hashlib.sha256((root / name).read_bytes()).hexdigest() for name in list_files(root)}


def has_history(root: Path) -> bool:
    """Whether the checkout has all commits. Otherwise the tests that run earlier releases are skipped."""
    return (root / ".git").exists() and _git(root, "rev-parse", "--is-shallow-repository") == ["false\n"]


def list_uncommitted(root: Path) -> list[str]:
    """List the files that differ from the last commit."""
    return [entry[3:] for entry in _git(root, "status", "-z", "--no-renames", "--untracked-files=all")]
