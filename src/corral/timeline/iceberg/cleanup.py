"""Deletes the files that a table no longer needs. pyiceberg deletes none.

A sweep is a commit that begins a new *generation*. The name of a file has the generation in which it was written, and
a writer commits it only in that generation or the next. So an older file that no snapshot names is unused for ever,
however long its writer was paused. A sweep lists such files. The next sweep deletes them, when the queries that read
them have ended. Files of other engines are not deleted.
"""

from __future__ import annotations

import json
import re
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.manifest import read_manifest_list

from corral.timeline.iceberg.state import PRIVATE_FOLDER, generation_of, new_file_name

if TYPE_CHECKING:
    from collections.abc import Iterable

    from pyiceberg.table import Table

    from corral.timeline.iceberg.state import State
    from corral.timeline.iceberg.table import IcebergTable, Version

_METADATA: Final = re.compile(r"/metadata/\.?(\d+)-[^/]*\.metadata\.json(\.crc)?$")
"""A REST catalog that writes to a disk through Hadoop puts a checksum file beside each metadata file."""


def can_commit(written_in: int, state: State) -> bool:
    """Whether no sweep can have listed a file of this generation as unused."""
    return written_in >= state.generation - 1


def plan_sweep(version: Version, now_ms: int) -> tuple[State, set[str]]:
    """The state of the next generation, and the files to delete once that is committed."""
    table, state = version.table, version.state
    uuid = table.metadata.table_uuid
    following = state._replace(generation=state.generation + 1, swept_ms=now_ms)
    logged = [table.metadata_location, *(entry.metadata_file for entry in table.metadata.metadata_log)]
    oldest = min((int(match[1]) for match in map(_METADATA.search, logged) if match), default=0)

    def is_settled(location: str) -> bool:
        if metadata := _METADATA.search(location):
            return int(metadata[1]) < oldest
        generation = generation_of(uuid, location)
        return generation is not None and not can_commit(generation, following)

    unused = set(filter(is_settled, table.io.list_files(table.location()))) - _find_used(table, state)
    due = set()
    if state.unused_list is not None:
        with suppress(FileNotFoundError), table.io.new_input(state.unused_list).open() as stream:
            due = unused.intersection(json.loads(stream.read()))
    location = f"{table.location()}/{PRIVATE_FOLDER}/{new_file_name(uuid, state.generation, '.json')}"
    with table.io.new_output(location).create(overwrite=True) as stream:
        stream.write(json.dumps(sorted(unused - due)).encode())
    return following._replace(unused_list=location), due


def _find_used(table: Table, state: State) -> set[str]:
    """The files of all snapshots, and those that the state names."""
    used = {f"{table.location()}/{PRIVATE_FOLDER}/{file.file}" for file in state.manifest.state_files}
    for snapshot in table.metadata.snapshots:
        used.add(snapshot.manifest_list)
        for manifest in read_manifest_list(table.io.new_input(snapshot.manifest_list)):
            if manifest.manifest_path not in used:
                used.add(manifest.manifest_path)
                used.update(entry.data_file.file_path for entry in manifest.fetch_manifest_entry(table.io))
    return used


def delete_files(table: Table, locations: Iterable[str]) -> None:
    for location in locations:
        with suppress(FileNotFoundError):
            table.io.delete(location)


def drop_table(source: IcebergTable) -> None:
    """Remove a table from its catalog, and delete its files. Files outside of its location stay."""
    with source.explained(), suppress(NoSuchTableError):
        table = source.catalog.load_table(source.identifier)
        used = _find_used(table, source.read_state(table))
        uuid = table.metadata.table_uuid
        files = [
            location
            for location in table.io.list_files(table.location())
            if location in used or _METADATA.search(location) or generation_of(uuid, location) is not None
        ]
        source.catalog.drop_table(source.identifier)
        delete_files(table, files)
        if table.location().startswith("/") and not table.io.list_files(table.location()):
            shutil.rmtree(table.location())
