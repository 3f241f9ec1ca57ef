"""The releases, and their packed data directories."""

import tarfile
from pathlib import Path

RELEASES = ("9f77803", "d506e1c", "5b2165e", "3430eaf4")


def unpack(release: str, directory: Path) -> Path:
    with tarfile.open(Path(__file__).parent / release / "data.tar.xz") as archive:
        # Python 3.11.2 has no filters yet, and later versions warn without one.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)
    return directory
