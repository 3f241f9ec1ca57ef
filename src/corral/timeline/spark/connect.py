"""A client of Spark Connect.

It uses the channel and the protocol messages of Apache's ``pyspark-client``, but not its sessions: they retry for
ten minutes, and a query cannot be given a deadline.
"""

from __future__ import annotations

import logging
import re
import sys
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import grpc
import pyarrow as pa

from corral.timeline.database import EngineUnavailableError, QueryCancelledError, QueryError, QueryTimeoutError
from corral.timeline.errors import TimelineError
from corral.timeline.sql.errors import UnsupportedError

with warnings.catch_warnings():
    # It warns about the version of pandas, which this client does not use.
    warnings.simplefilter("ignore", FutureWarning)
    # It takes a main program without a file, as with `python -c`, for its own doctests, and exits.
    _main = vars(sys.modules["__main__"])
    _had_file = "__file__" in _main
    _main.setdefault("__file__", "<string>")
    try:
        from pyspark.sql.connect import proto
        from pyspark.sql.connect.client import DefaultChannelBuilder
        from pyspark.sql.connect.proto.base_pb2_grpc import SparkConnectServiceStub
    finally:
        if not _had_file:
            del _main["__file__"]

if TYPE_CHECKING:
    from collections.abc import Iterator

    from corral.system.clock import Clock
    from corral.timeline.spark.translation import SparkStatement, TableScan

log = logging.getLogger(__name__)

_SETTINGS: Final = {
    "spark.sql.session.timeZone": "UTC",
    "spark.sql.ansi.enabled": "true",
    "spark.sql.caseSensitive": "true",
    "spark.sql.timestampType": "TIMESTAMP_LTZ",
    "spark.sql.variable.substitute": "false",
    # Clusters that were upgraded often keep these legacy settings, which change dates and variances.
    "spark.sql.legacy.timeParserPolicy": "CORRECTED",
    "spark.sql.legacy.statisticalAggregate": "false",
    # Iceberg opens metadata files through this catalog. By default it would connect to a Hive metastore.
    "spark.sql.catalog.default_iceberg": "org.apache.iceberg.spark.SparkCatalog",
    "spark.sql.catalog.default_iceberg.type": "hadoop",
    "spark.sql.catalog.default_iceberg.warehouse": "file:///dev/null",
    "spark.sql.catalog.default_iceberg.cache-enabled": "false",
}
_SHORT_CALL_S: Final = 10.0
_INTERRUPT_WAITS_S: Final = (0.0, 0.2, 1.0)
"""An interrupt can overtake the request that starts its query, so it is repeated."""
_REFUSED_VALUE: Final = re.compile(r"\[USER_RAISED_EXCEPTION\] (.* is not supported on Spark): (.*) SQLSTATE")


class SparkClient:
    """One session on a server. All methods can be called from any thread."""

    def __init__(self, address: str, clock: Clock) -> None:
        """It connects with the first query. Raises TimelineError, whose message never has the address."""
        try:
            builder = DefaultChannelBuilder(address)
            self._agent = builder.userAgent
        except Exception:
            raise TimelineError("the address of Spark must be sc://HOST:PORT or sc://HOST:PORT/;NAME=VALUE;…") from None
        if "@" in builder.url.netloc or builder.url.query or builder.url.fragment or ";" in builder.url.netloc:
            raise TimelineError("write credentials and options for Spark as sc://HOST:PORT/;token=TOKEN;use_ssl=true")
        if "session_id=" in address:
            raise TimelineError("Corral needs a Spark session of its own: remove session_id from the address")
        self.endpoint: str = builder.endpoint
        self._clock = clock
        self._headers = [(name.lower(), value) for name, value in builder.metadata()]
        self._secrets = [value for value in (builder.token, *(value for _, value in self._headers)) if value]
        self._user = proto.UserContext(user_id=builder.userId or "corral")
        self._channel = builder.toChannel()
        self._stub = SparkConnectServiceStub(self._channel)
        self._session_id = str(uuid.uuid4())
        self._interrupts = ThreadPoolExecutor(4, "spark-interrupt")

    def close(self) -> None:
        """Wait until cancelled queries are interrupted, and release the session."""
        self._interrupts.shutdown()
        try:
            request = proto.ReleaseSessionRequest(**self._header(self._session_id))
            self._stub.ReleaseSession(request, metadata=self._headers, timeout=_SHORT_CALL_S)
        except grpc.RpcError as error:
            log.debug("the session was not released: %s", self.explain(error, _SHORT_CALL_S))
        self._channel.close()

    def execute(self, statement: SparkStatement, time_limit_s: float) -> Execution:
        """Start a statement. Raises QueryError."""
        deadline_s = self._clock.monotonic_s() + time_limit_s
        try:
            session = self._configure(time_limit_s)
        except grpc.RpcError as error:
            raise self.explain(error, time_limit_s) from None
        root = proto.Relation(sql=proto.SQL(query=statement.sql))
        scans = [_read(scan) for scan in statement.scans]
        request = proto.ExecutePlanRequest(
            **self._header(session.session_id),
            # A server that has restarted since has lost the settings, and must refuse the query.
            client_observed_server_side_session_id=session.server_side_session_id,
            operation_id=str(uuid.uuid4()),
            plan=proto.Plan(root=proto.Relation(with_relations=proto.WithRelations(root=root, references=scans))),
        )
        call = self._stub.ExecutePlan(
            request, metadata=self._headers, timeout=max(0.0, deadline_s - self._clock.monotonic_s())
        )
        return Execution(self, request, call, time_limit_s)

    def interrupt(self, request: Any) -> None:
        """Stop the jobs of a query, which outlive its call. It does not block."""
        with suppress(RuntimeError):  # the client is closed, and the release of the session has stopped its jobs
            self._interrupts.submit(self._interrupt, request.session_id, request.operation_id)

    def explain(self, error: Any, time_limit_s: float) -> TimelineError:
        """An error of gRPC as one of ours, without credentials."""
        code, details = error.code(), str(error.details() or "")
        if code is grpc.StatusCode.DEADLINE_EXCEEDED:
            return QueryTimeoutError(f"the query took longer than {time_limit_s:g} s")
        for secret in self._secrets:
            details = details.replace(secret, "***")
        if refusal := _REFUSED_VALUE.search(details):
            return UnsupportedError("; ".join(refusal.groups()))
        reason = details.strip().partition("\n")[0]
        if "DATA_SOURCE_NOT_FOUND" in reason:
            reason = "it cannot read Iceberg tables: start it with the package iceberg-spark-runtime"
        elif code is grpc.StatusCode.INTERNAL and "SQLSTATE" in details:
            return QueryError(f"Spark: {reason}")
        return EngineUnavailableError(f"Spark at {self.endpoint} did not run the query: {reason or code.name}")

    def _header(self, session_id: str) -> dict[str, Any]:
        return {"session_id": session_id, "user_context": self._user, "client_type": self._agent}

    def _configure(self, time_limit_s: float) -> Any:
        """Before each query, because the server forgets idle sessions."""
        pairs = [proto.KeyValue(key=key, value=value) for key, value in _SETTINGS.items()]
        operation = proto.ConfigRequest.Operation(set=proto.ConfigRequest.Set(pairs=pairs))

        def send() -> Any:
            request = proto.ConfigRequest(**self._header(self._session_id), operation=operation)
            return self._stub.Config(request, metadata=self._headers, timeout=time_limit_s)

        try:
            return send()
        except grpc.RpcError as error:
            if "INVALID_HANDLE.SESSION_CLOSED" not in (error.details() or ""):
                raise
        self._session_id = str(uuid.uuid4())
        return send()

    def _interrupt(self, session_id: str, operation_id: str) -> None:
        request = proto.InterruptRequest(
            **self._header(session_id),
            interrupt_type=proto.InterruptRequest.INTERRUPT_TYPE_OPERATION_ID,
            operation_id=operation_id,
        )
        try:
            for wait_s in _INTERRUPT_WAITS_S:
                self._clock.sleep(wait_s)
                if self._stub.Interrupt(request, metadata=self._headers, timeout=_SHORT_CALL_S).interrupted_ids:
                    return
        except grpc.RpcError as error:
            log.warning("a cancelled query may still run: %s", self.explain(error, _SHORT_CALL_S))


class Execution:
    """A statement that runs on Spark."""

    def __init__(self, client: SparkClient, request: Any, call: Any, time_limit_s: float) -> None:
        self._client = client
        self._request = request
        self._call = call
        self._time_limit_s = time_limit_s
        self._has_ended = False

    def rows(self) -> Iterator[tuple[Any, ...]]:
        """The result, as the server sends it. Raises QueryError and UnsupportedError."""
        try:
            for response in self._call:
                if response.HasField("arrow_batch"):
                    for batch in pa.ipc.open_stream(response.arrow_batch.data):
                        yield from zip(*map(_values, batch.columns), strict=True)
        except grpc.RpcError as error:
            if self._has_ended:
                raise QueryCancelledError("the query was cancelled") from None
            self._has_ended = error.code() in {grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN}
            raise self._client.explain(error, self._time_limit_s) from None
        self._has_ended = True

    def cancel(self) -> None:
        """Stop the statement, unless it has ended. It does not block."""
        if not self._has_ended:
            self._has_ended = True
            self._call.cancel()
            self._client.interrupt(self._request)


def _read(scan: TableScan) -> Any:
    """One metadata file fixes the snapshot and the schema, and Spark needs no access to the catalog."""
    source = proto.Read.DataSource(format="iceberg", paths=[scan.metadata_location])
    columns = [
        proto.Expression(
            alias=proto.Expression.Alias(
                name=[alias],
                expr=proto.Expression(
                    unresolved_attribute=proto.Expression.UnresolvedAttribute(
                        unparsed_identifier=f"`{field.replace('`', '``')}`"
                    )
                ),
            )
        )
        for alias, field in scan.fields.items()
    ]
    project = proto.Project(input=proto.Relation(read=proto.Read(data_source=source)), expressions=columns)
    return proto.Relation(subquery_alias=proto.SubqueryAlias(input=proto.Relation(project=project), alias=scan.alias))


def _values(column: Any) -> list[Any]:
    try:
        values: list[Any] = column.to_pylist()
    except (OverflowError, ValueError):
        raise QueryError("the result has a time outside of the years 1 to 9999") from None
    if pa.types.is_decimal(column.type) and column.type.scale == 0:
        return [None if value is None else int(value) for value in values]
    return values
