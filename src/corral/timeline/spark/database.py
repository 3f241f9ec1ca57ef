"""A database whose queries run on Spark."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

from corral.timeline.database import MEMORY_LIMIT, TIME_LIMIT_S, Database, Query, Rows
from corral.timeline.spark.connect import Execution, SparkClient
from corral.timeline.spark.translation import SparkStatement, disable_optimizers, translate
from corral.timeline.spark.values import RefusedError

if TYPE_CHECKING:
    from pathlib import Path

    import duckdb

    from corral.system.clock import Clock


class _SparkQuery(Query):
    """DuckDB's connection only binds the statement, unless that reads no datasource."""

    _execution: Execution | None = None
    _rows: Iterator[tuple[Any, ...]] | None = None

    def start(self, client: SparkClient, statement: SparkStatement) -> None:
        """Blocks until the first row is there, so that most errors come before the response begins."""
        self.columns, self.types = statement.columns, statement.types
        self.check()
        self._execution = client.execute(statement, self.time_limit_s)
        self.check()
        rows = self._execution.rows()
        self._rows = chain(list(islice(rows, 1)), rows)

    def fetch(self, rows: int) -> list[tuple[Any, ...]]:
        return super().fetch(rows) if self._rows is None else list(islice(self._rows, rows))

    def cancel(self) -> None:
        super().cancel()
        if self._execution is not None:
            self._execution.cancel()

    def close(self) -> None:
        if self._execution is not None:
            self._execution.cancel()
        super().close()


class SparkDatabase(Database):
    """Sends each statement that reads a datasource to a Spark Connect server, or refuses it."""

    _query_class = _SparkQuery

    def __init__(
        self,
        directory: Path,
        address: str,
        clock: Clock,
        *,
        memory_limit: str = MEMORY_LIMIT,
        time_limit_s: float = TIME_LIMIT_S,
    ) -> None:
        """Raises TimelineError if the address is not valid."""
        self._client = SparkClient(address, clock)
        self._clock = clock
        super().__init__(directory, memory_limit=memory_limit, time_limit_s=time_limit_s)

    def close(self) -> None:
        """Cancel all queries and release the session."""
        super().close()
        self._client.close()

    def _configure(self, root: duckdb.DuckDBPyConnection) -> None:
        disable_optimizers(root)
        super()._configure(root)

    def _execute(
        self,
        query: Query,
        sql: str,
        parameters: Sequence[object] | Mapping[str, object],
        tables: Mapping[str, Rows],
        *,
        has_with: bool,
    ) -> None:
        if not tables:
            super()._execute(query, sql, parameters, tables, has_with=has_with)
            return
        if isinstance(parameters, Mapping):
            raise RefusedError("a named parameter")
        assert isinstance(query, _SparkQuery)
        # All uses of a datasource see one snapshot.
        manifests = {
            name: self.catalog.repair(self.manifest(name), self._clock)
            for name in {rows.name for rows in tables.values()}
        }
        bound = {table: manifests[rows.name] for table, rows in tables.items()}
        query.start(self._client, translate(query.connection, sql, parameters, bound))
