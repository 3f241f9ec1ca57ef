"""Turns a datasource that is a folder into an Iceberg table."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import replace_file
from corral.timeline import manifest as manifests
from corral.timeline.engine import connect
from corral.timeline.iceberg.link import write_link
from corral.timeline.iceberg.table import IcebergTable
from corral.timeline.iceberg.writer import IcebergWriter
from corral.timeline.segments import unit_of
from corral.timeline.storage import DataSet

if TYPE_CHECKING:
    from pathlib import Path

    from corral.timeline.iceberg.link import Link
    from corral.timeline.manifest import Manifest, Segment

FORMER_MANIFEST: Final = "manifest.before-iceberg.json"


def convert(directory: Path, link: Link) -> Manifest:
    """Copy rows, offsets and row state, then replace the manifest by a link. The old files stay.

    Until that last step the folder is the datasource, so an interrupted conversion can be repeated.
    """
    origin = f"{socket.gethostname()}:{directory.resolve()}"
    table = IcebergTable(directory, link)
    with DataSet(directory) as folder, connect(memory="1GB", temporary=directory / "spill") as connection:
        old = folder.manifest
        table.create_if_missing(old.columns, old.specification)
        state = table.load().state
        if state.converted_from != origin and (state.manifest.offsets or state.manifest.segments):
            raise table.refusal("exists and is in use: choose another --namespace")
        with IcebergWriter(table, converted_from=origin) as writer:
            written: list[Segment] = []
            for segment in old.segments:
                connection.execute(f"CREATE OR REPLACE VIEW old_rows AS {folder.select(connection, [segment])}")
                copies = writer.write(connection, "old_rows", unit=unit_of(segment), columns=old.columns)
                if sum(copy.rows for copy in copies) != segment.rows:
                    raise table.refusal(f"is not complete: {segment.file} does not have {segment.rows} rows")
                written += copies
            state_files = []
            for file in old.state_files:
                state_files.append(file._replace(file=writer.new_file_name(".state")))
                (writer.work_directory / state_files[-1].file).symlink_to((directory / file.file).absolute())
            kept = ("columns", "offsets", "counters", "specification", "identities", "report", "sketch_format")
            writer.commit(
                written,
                [segment.file for segment in writer.manifest.segments],
                state_files=tuple(state_files),
                **{name: getattr(old, name) for name in kept},
            )
        replace_file(directory / FORMER_MANIFEST, (directory / manifests.FILE).read_bytes())
        write_link(directory, link)
        return writer.manifest
