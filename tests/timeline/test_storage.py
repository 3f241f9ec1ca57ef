"""The files of a datasource: what counts after a commit, and after a crash."""

from __future__ import annotations

import errno
import os
import shutil

import pytest

from corral.system.disk.filesystem import FileSystem
from corral.system.errors import DirectoryInUseError, DiskError, StorageError
from corral.timeline.catalog import Catalog, UnknownDataSetError
from corral.timeline.columns import TIME, Column, ColumnType, Merge
from corral.timeline.engine import connect
from corral.timeline.errors import TimelineError
from corral.timeline.storage import DataSet, delete
from tests.support.timeline_data import add_rows, make_data_set

ROWS = [
    {TIME: "2026-01-01T00:00:00Z", "region": "north", "count": 3, "price": 1.5},
    {TIME: "2026-01-01T23:59:00Z", "region": None, "count": 4, "price": None},
    {TIME: "2026-01-02T00:00:00+01:00", "region": "it's", "count": 5, "price": 2.5},
    {TIME: "2026-01-03T00:00:00Z", "region": "south", "count": 6, "price": 2.5},
]


def ask(catalog: Catalog, name: str, select: str, *interval: int | None) -> list:
    with connect() as connection:
        return connection.execute(f"{select} FROM ({catalog.rows(catalog.manifest(name), *interval)})").fetchall()


def test_rows_lie_in_one_file_for_each_day(tmp_path):
    make_data_set(tmp_path, "visits", ROWS)
    catalog = Catalog(tmp_path)
    manifest = catalog.manifest("visits")
    assert catalog.names() == ["visits"]
    assert [(each.rows, each.end_ms - each.start_ms) for each in manifest.segments] == [
        (3, 86_400_000),
        (1, 86_400_000),
    ]
    assert [each.size for each in manifest.segments] == [
        (tmp_path / "visits" / each.file).stat().st_size for each in manifest.segments
    ]
    assert ask(catalog, "visits", "SELECT sum(count), sum(price), max(region)") == [(18, 6.5, "south")]
    end = manifest.segments[0].end_ms
    assert ask(catalog, "visits", "SELECT sum(count)", None, end) == [(12,)]
    assert ask(catalog, "visits", "SELECT sum(count)", end) == [(6,)]
    assert ask(catalog, "visits", "SELECT count(*)", 0, 1) == [(0,)]


def test_states_and_last_values_can_be_merged(tmp_path):
    columns = [
        Column(TIME, ColumnType.TIME),
        Column("users", ColumnType.DISTINCT, Merge.STATE),
        Column("delay", ColumnType.QUANTILES, Merge.STATE),
        Column("price", ColumnType.DOUBLE, Merge.LAST),
    ]
    rows = [
        {TIME: "2026-01-01T00:00:00Z", "users": ["a", "b"], "delay": [1, 2, 3], "price": 1},
        {TIME: "2026-01-01T01:00:00Z", "users": ["b", "c"], "delay": [4, 5], "price": 2},
        {TIME: "2026-01-01T02:00:00Z", "users": None, "delay": None, "price": None},
    ]
    make_data_set(tmp_path, "visits", rows, columns)
    assert ask(
        Catalog(tmp_path),
        "visits",
        "SELECT finalize(combine_aggr(to_aggregate_state(users, 'approx_count_distinct', ['VARCHAR']))), "
        "finalize(combine_aggr(to_aggregate_state(delay, 'approx_quantile', ['DOUBLE', 'FLOAT'], [NULL, 0.5]))), "
        """arg_max(price, "price.__time")""",
    ) == [(3, 3.0, 2.0)]


def test_columns_can_be_added(tmp_path):
    make_data_set(tmp_path, "visits", ROWS)
    catalog = Catalog(tmp_path)
    before = catalog.manifest("visits")
    with DataSet(tmp_path / "visits") as data_set:
        data_set.commit(columns=(*before.columns, Column("errors", ColumnType.LONG, Merge.SUM)))
        assert ask(catalog, "visits", "SELECT sum(count), sum(errors)") == [(18, None)]
        add_rows(data_set, [ROWS[0] | {"errors": 1}])
    assert ask(catalog, "visits", "SELECT sum(count), sum(errors)") == [(21, 1)]


def test_only_one_process_writes(tmp_path):
    with DataSet.create(tmp_path, "visits", [Column(TIME, ColumnType.TIME)]):
        with pytest.raises(DirectoryInUseError):
            DataSet(tmp_path / "visits")
        with pytest.raises(DirectoryInUseError):
            delete(tmp_path, "visits")
    delete(tmp_path, "visits")
    with pytest.raises(UnknownDataSetError):
        Catalog(tmp_path).manifest("visits")
    with pytest.raises(FileNotFoundError):
        DataSet(tmp_path / "visits")


def test_records_are_stored_once(tmp_path):
    columns = [Column(TIME, ColumnType.TIME), Column("count", ColumnType.LONG, Merge.SUM)]
    with DataSet.create(tmp_path, "visits", columns) as data_set:
        add_rows(data_set, ROWS, before={"clicks": {0: 0}}, after={"clicks": {0: 4}})
        with pytest.raises(TimelineError, match="up to offset 4, and the new ones begin at 0"):
            add_rows(data_set, ROWS, before={"clicks": {0: 0}}, after={"clicks": {0: 4}})
        add_rows(data_set, ROWS, before={"clicks": {0: 4, 1: 0}}, after={"clicks": {0: 8, 1: 2}})
    manifest = Catalog(tmp_path).manifest("visits")
    assert manifest.offsets == {"clicks": {0: 8, 1: 2}}
    assert ask(Catalog(tmp_path), "visits", "SELECT sum(count)") == [(36,)]


def test_replaced_files_stay_for_queries(tmp_path):
    make_data_set(tmp_path, "visits", ROWS)
    old = Catalog(tmp_path).manifest("visits")
    with DataSet(tmp_path / "visits") as data_set:
        left = tmp_path / "visits" / "left-by-a-crash.parquet"
        left.touch()
        add_rows(data_set, ROWS, remove=[each.file for each in old.segments])
        assert ask(Catalog(tmp_path), "visits", "SELECT sum(count)") == [(18,)]
        with connect() as connection:
            assert connection.execute(f"SELECT sum(count) FROM ({Catalog(tmp_path).rows(old)})").fetchall() == [(18,)]
        assert data_set.delete_replaced() == 0
        assert data_set.delete_replaced(keep_s=0) == 3
        listed = {each.file for each in data_set.manifest.segments}
        assert {path.name for path in (tmp_path / "visits").glob("*.segment")} == listed


@pytest.mark.parametrize("keeps_links", [True, False])
def test_other_programs_find_each_row_once(tmp_path, keeps_links):
    make_data_set(tmp_path, "visits", ROWS)
    folder = shutil.copytree(tmp_path / "visits", tmp_path / "copy/visits", symlinks=keeps_links)

    def total(pattern="*.parquet"):
        with connect() as connection:
            return connection.execute(f"SELECT sum(count) FROM '{folder}/{pattern}'").fetchall()[0][0]

    with DataSet(folder) as data_set, connect() as connection:
        assert (data_set.delete_replaced(keep_s=0), total()) == (0, 18)
        add_rows(data_set, ROWS[:3], remove=[each.file for each in data_set.manifest.segments])
        connection.execute(f"CREATE VIEW uncommitted AS {data_set.select(connection, data_set.manifest.segments)}")
        data_set.write(connection, "uncommitted")
        assert (total(), total("**/*.parquet")) == (12, 12)
    # As after a crash between the manifest and the links.
    next(folder.glob("*.parquet")).unlink()
    DataSet(folder).close()
    assert total() == 12


class FullDisk(FileSystem):
    full = False

    def sync_data(self, descriptor: int) -> None:
        if self.full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        super().sync_data(descriptor)


def test_a_full_disk_changes_nothing(tmp_path):
    disk = FullDisk()
    columns = [Column(TIME, ColumnType.TIME), Column("count", ColumnType.LONG, Merge.SUM)]
    with DataSet.create(tmp_path, "visits", columns, filesystem=disk) as data_set:
        add_rows(data_set, ROWS)
        disk.full = True
        with pytest.raises(DiskError, match="No space left"):
            add_rows(data_set, ROWS)
        with pytest.raises(DiskError, match="No space left"):
            data_set.commit(counters={"processed": 1})
        disk.full = False
        assert Catalog(tmp_path).manifest("visits") == data_set.manifest
        add_rows(data_set, ROWS)
    assert ask(Catalog(tmp_path), "visits", "SELECT sum(count)") == [(36,)]


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", ".hidden", "a\0b", "x" * 201])
def test_names_are_names_of_folders(tmp_path, name):
    with pytest.raises(TimelineError, match="cannot be the name"):
        DataSet.create(tmp_path, name, [Column(TIME, ColumnType.TIME)])
    with pytest.raises(UnknownDataSetError):
        Catalog(tmp_path).manifest(name)


def test_a_damaged_manifest_is_named(tmp_path):
    make_data_set(tmp_path, "visits", ROWS)
    path = tmp_path / "visits" / "manifest.json"
    path.write_text('{"format": 1}')
    with pytest.raises(StorageError, match=r"manifest\.json: not a manifest"):
        Catalog(tmp_path).manifest("visits")
