"""Commits one snapshot.

pyiceberg's transactions are not used. They repeat a commit that has lost a race without looking at the offsets, which
stores records twice. And their cost grows with the number of commits.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pyiceberg.manifest import ManifestEntry, ManifestEntryStatus, write_manifest, write_manifest_list
from pyiceberg.table import Table, update
from pyiceberg.table.refs import MAIN_BRANCH, SnapshotRefType
from pyiceberg.table.snapshots import Operation, Snapshot, Summary

from corral.timeline.iceberg.state import PROPERTY, new_file_name
from corral.timeline.iceberg.table import KEPT_SNAPSHOTS

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from pyiceberg.manifest import DataFile, ManifestFile

    from corral.timeline.iceberg.state import State
    from corral.timeline.iceberg.table import Version

_CODEC: Final = "deflate"


class Change(NamedTuple):
    """What a commit does."""

    state: State
    add: Sequence[DataFile] = ()
    remove: Collection[str] = frozenset()
    updates: Sequence[Any] = ()
    """Of the schema or the partition spec."""
    schema_id: int | None = None
    """Of the schema that the updates make current."""


def commit(base: Version, change: Change) -> Table:
    """Raises CommitFailedException if ``base`` is not the latest version."""
    table, metadata = base.table, base.table.metadata
    snapshot_id, sequence_number = metadata.new_snapshot_id(), metadata.next_sequence_number()
    manifests = _write_manifests(base, change, snapshot_id)
    manifest_list = _new_location(base, ".list.avro")
    parent_id = metadata.current_snapshot_id
    with write_manifest_list(
        2, table.io.new_output(manifest_list), snapshot_id, parent_id, sequence_number, _CODEC
    ) as writer:
        writer.add_manifests(manifests)
    snapshot = Snapshot(
        snapshot_id=snapshot_id,
        parent_snapshot_id=parent_id,
        sequence_number=sequence_number,
        manifest_list=manifest_list,
        summary=_summarize(base, change),
        schema_id=metadata.current_schema_id if change.schema_id is None else change.schema_id,
    )
    updates = [
        *change.updates,
        update.AddSnapshotUpdate(snapshot=snapshot),
        update.SetSnapshotRefUpdate(ref_name=MAIN_BRANCH, type=SnapshotRefType.BRANCH, snapshot_id=snapshot_id),
        update.SetPropertiesUpdate(updates={PROPERTY: change.state._replace(sequence_number=sequence_number).encode()}),
    ]
    if expired := _find_expired(table):
        updates.append(update.RemoveSnapshotsUpdate(snapshot_ids=expired))
    # Each change of the state adds a snapshot, so the first requirement protects the offsets, too.
    requirements = (
        update.AssertRefSnapshotId(ref=MAIN_BRANCH, snapshot_id=parent_id),
        update.AssertTableUUID(uuid=metadata.table_uuid),
        update.AssertCurrentSchemaId(current_schema_id=metadata.current_schema_id),
        update.AssertDefaultSpecId(default_spec_id=metadata.default_spec_id),
    )
    response = table.catalog.commit_table(table, requirements, tuple(updates))
    return Table(table.name(), response.metadata, response.metadata_location, table.io, table.catalog)


def _new_location(base: Version, ending: str) -> str:
    name = new_file_name(base.table.metadata.table_uuid, base.state.generation, ending)
    return f"{base.table.location()}/metadata/{name}"


def _write_manifests(base: Version, change: Change, snapshot_id: int) -> list[ManifestFile]:
    """The manifest files of the new snapshot.

    A new one absorbs those before it that are not larger. So there are few, and an entry is rewritten rarely.
    """
    entries: dict[int, list[ManifestEntry]] = defaultdict(list)
    for file in change.add:
        added = ManifestEntry.from_args(status=ManifestEntryStatus.ADDED, snapshot_id=snapshot_id, data_file=file)
        entries[file.spec_id].append(added)
    kept = []
    for listed in base.listed:
        absorbing = entries[listed.file.partition_spec_id]
        if len(listed.entries) <= len(absorbing) or any(each.file in change.remove for each in listed.segments):
            absorbing += listed.entries
        else:
            kept.append(listed.file)
    table, written = base.table, []
    for spec_id, group in entries.items():
        if not group:
            continue
        output = table.io.new_output(_new_location(base, ".avro"))
        with write_manifest(2, table.specs()[spec_id], table.schema(), output, snapshot_id, _CODEC) as writer:
            for entry in group:
                if entry.snapshot_id == snapshot_id:
                    writer.add(entry)
                elif entry.data_file.file_path in change.remove:
                    writer.delete(entry)
                else:
                    writer.existing(entry)
        written.append(writer.to_manifest_file())
    return written + kept


def _summarize(base: Version, change: Change) -> Summary:
    segments = base.state.manifest.segments
    added = [(file.record_count, file.file_size_in_bytes) for file in change.add]
    removed = [(each.rows, each.size) for each in segments if each.file in change.remove]
    total = added + [(each.rows, each.size) for each in segments if each.file not in change.remove]
    counts = {"total-delete-files": 0, "total-position-deletes": 0, "total-equality-deletes": 0}
    for prefix, size_prefix, files in (
        ("added", "added", added),
        ("deleted", "removed", removed),
        ("total", "total", total),
    ):
        counts[f"{prefix}-data-files"] = len(files)
        counts[f"{prefix}-records"] = sum(rows for rows, _ in files)
        counts[f"{size_prefix}-files-size"] = sum(size for _, size in files)
    if not removed:
        operation = Operation.APPEND
    elif not added:
        operation = Operation.DELETE
    else:
        # Streaming readers skip a replacement, which may change files but not rows.
        operation = Operation.REPLACE if counts["added-records"] == counts["deleted-records"] else Operation.OVERWRITE
    return Summary(operation=operation, **{name: str(count) for name, count in counts.items()})


def _find_expired(table: Table) -> list[int]:
    """The oldest snapshots that no tag or branch names. Their files stay until a sweep deletes them."""
    named = {ref.snapshot_id for ref in table.metadata.refs.values()}
    snapshots = sorted(table.metadata.snapshots, key=lambda snapshot: snapshot.sequence_number or 0)
    kept = max(1, int(table.properties.get(KEPT_SNAPSHOTS, 1)))
    return [snapshot.snapshot_id for snapshot in snapshots[:-kept] if snapshot.snapshot_id not in named]
