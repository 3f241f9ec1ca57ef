"""Metrics for a collector of OpenTelemetry, which the test plays."""

from __future__ import annotations

import asyncio
import gzip
import os
import signal
import sys
from typing import TYPE_CHECKING

import pytest

from corral.system.host import Machine
from corral.system.http.server import HttpRequest, HttpResponse, HttpServer

if TYPE_CHECKING:
    from pathlib import Path

service = pytest.importorskip("opentelemetry.proto.collector.metrics.v1.metrics_service_pb2")


@pytest.mark.parametrize(
    ("command", "expected", "name"),
    [
        (("server", "--port", "0"), {"znode_count", "fsynctime_sum", "process_open_fds"}, "corral-coordination"),
        (
            ("broker", "--port", "0", "--zookeeper-port", "0"),
            {"znode_count", "kafka_server_replicamanager_partitioncount"},
            "corral-broker",
        ),
    ],
)
async def test_a_collector_gets_metrics(
    tmp_path: Path, command: tuple[str, ...], expected: set[str], name: str
) -> None:
    received: asyncio.Queue[tuple[str, bytes]] = asyncio.Queue()

    async def receive(request: HttpRequest) -> HttpResponse:
        is_packed = request.headers.get("content-encoding") == "gzip"
        received.put_nowait((request.path, gzip.decompress(request.body) if is_packed else request.body))
        return HttpResponse(b"", "application/x-protobuf")

    collector = HttpServer(receive)
    await collector.start(Machine(), "127.0.0.1", 0)
    environment = {
        **os.environ,
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector.port}",
        "OTEL_METRIC_EXPORT_INTERVAL": "200",
    }
    arguments = (sys.executable, "-m", "corral", *command, "--data-dir", str(tmp_path))
    process = await asyncio.create_subprocess_exec(*arguments, env=environment)
    try:
        async with asyncio.timeout(60):
            names: set[str] = set()
            while not expected <= names:
                path, body = await received.get()
                (resource,) = service.ExportMetricsServiceRequest.FromString(body).resource_metrics
                names = {metric.name for metric in resource.scope_metrics[0].metrics}
        attributes = {each.key: each.value.string_value for each in resource.resource.attributes}
        assert (path, attributes["service.name"]) == ("/v1/metrics", name)
    finally:
        process.send_signal(signal.SIGTERM)
        assert await asyncio.wait_for(process.wait(), 60) == 0
        await collector.stop()
