"""The releases, and their packed data directories."""

import os
import tarfile
from pathlib import Path

RELEASES = ("9f77803", "d506e1c", "5b2165e", "3430eaf4", "74bd53f5", "43a90cfc")


def unpack(release: str, directory: Path) -> Path:
    with tarfile.open(Path(__file__).parent / release / "data.tar.xz") as archive:
        # Python 3.11.2 has no filters yet, and later versions warn without one.
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(directory)
    # The archive lacks the zeros that end a log. A member knows the length, and would take its log for damaged.
    for extent in directory.glob("**/version-2/extent.*"):
        _, _, zxid, size = extent.name.split(".")
        log = extent.with_name(f"log.{zxid}")
        os.truncate(log, max(log.stat().st_size, int(size, 16)))
    return directory
