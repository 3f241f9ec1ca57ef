"""Options of ``corral console`` that may be for one cluster or for all."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import pytest

from corral.cli.console import _files

if TYPE_CHECKING:
    from pathlib import Path


def test_files_for_single_clusters(tmp_path: Path) -> None:
    file, other = tmp_path / "a=b", tmp_path / "other"
    file.touch()
    other.touch()
    assert _files([f"live={other}", str(file)], ["live", "test"], "--command-config") == {"live": other, None: file}
    with pytest.raises(click.BadParameter, match="there is no file none"):
        _files(["live=none"], ["live"], "--command-config")
