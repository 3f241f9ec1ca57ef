"""Sends metrics to a collector of OpenTelemetry (OTLP over HTTP), with the library of that project.

Its usual environment variables configure it: ``OTEL_EXPORTER_OTLP_ENDPOINT`` switches it on, and there are
``OTEL_EXPORTER_OTLP_HEADERS``, ``OTEL_METRIC_EXPORT_INTERVAL``, ``OTEL_SERVICE_NAME`` and others.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from corral.system.extras import install_hint
from corral.system.metrics.exposition import COUNTER, GAUGE, Metric, Sample
from corral.system.settings.redaction import REDACTED, redact_text
from corral.system.turns import in_turns
from corral.version import __version__

if TYPE_CHECKING:
    from opentelemetry.sdk.metrics.export import MetricsData

log = logging.getLogger(__name__)

ENDPOINTS: Final = ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
_INTERVAL: Final = "OTEL_METRIC_EXPORT_INTERVAL"
_INTERVAL_MS: Final = 60_000
"""The default of OpenTelemetry."""
_HEADER_PARSER: Final = "opentelemetry.util.re"


def is_wanted(environment: Mapping[str, str] = os.environ) -> bool:
    """Whether the environment names a collector."""
    return any(environment.get(name) for name in ENDPOINTS)


def _redact_record(record: logging.LogRecord) -> bool:
    """The library logs the endpoint's URL, and the whole text of a header that it cannot parse."""
    if record.name == _HEADER_PARSER and isinstance(record.args, tuple):
        record.args = (REDACTED,) * len(record.args)
    record.msg, record.args = redact_text(record.getMessage()), None
    return True


class MetricsPush:
    """Sends all metrics again and again, until :meth:`stop`."""

    def __init__(self, service: str, collect: Callable[[], Awaitable[Iterable[Metric]]]) -> None:
        """``service`` is the name of the program, unless ``OTEL_SERVICE_NAME`` gives another one."""
        self._service = service
        self._collect = collect
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin, on the running event loop. Without the library there is only a warning."""
        try:
            import opentelemetry.exporter.otlp.proto.http.metric_exporter  # noqa: F401
        except ImportError:
            log.warning("metrics are not sent to OpenTelemetry; its libraries are missing: %s", install_hint("otel"))
            return
        self._task = asyncio.get_running_loop().create_task(self._run(), name="otlp")

    async def stop(self) -> None:
        """Send nothing more."""
        if self._task is not None:
            self._task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._task

    async def _run(self) -> None:
        from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter

        interval_ms = os.environ.get(_INTERVAL, "")
        interval_s = (int(interval_ms) if interval_ms.isdecimal() and int(interval_ms) else _INTERVAL_MS) / 1000
        for name in (OTLPMetricExporter.__module__, _HEADER_PARSER):
            logging.getLogger(name).addFilter(_redact_record)
        try:
            exporter = await asyncio.to_thread(OTLPMetricExporter)
        except Exception as error:
            log.warning("metrics are not sent to OpenTelemetry: check OTEL_*: %s", redact_text(str(error)))
            return
        start_ns = time.time_ns()
        while True:
            try:
                # Samples are read on the event loop, which owns their sources, and encoded beside it.
                metrics = [
                    metric._replace(samples=[sample async for sample in in_turns(metric.samples, cost_us=3)])
                    for metric in await self._collect()
                ]
                found = await asyncio.to_thread(encode, metrics, self._service, start_ns, time.time_ns())
                # The library logs what goes wrong, and tries again by itself.
                await asyncio.to_thread(exporter.export, found)
            except Exception as error:
                log.warning("cannot send metrics to OpenTelemetry: %s", redact_text(repr(error)))
            await asyncio.sleep(interval_s)


def encode(metrics: Iterable[Metric], service: str, start_ns: int, now_ns: int) -> MetricsData:
    """The metrics as the library takes them. The parts of a summary become metrics of their own."""
    from opentelemetry.sdk.metrics import export
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.util.instrumentation import InstrumentationScope

    def point(sample: Sample) -> export.NumberDataPoint:
        return export.NumberDataPoint(dict(sample.labels), start_ns, now_ns, float(sample.value))

    encoded = []
    for metric in metrics:
        by_suffix: dict[str, list[export.NumberDataPoint]] = {}
        for sample in metric.samples:
            by_suffix.setdefault(sample.suffix, []).append(point(sample))
        for suffix, points in by_suffix.items():
            data: export.Gauge | export.Sum
            if metric.kind == GAUGE or (metric.kind != COUNTER and not suffix):
                data = export.Gauge(points)
            else:
                data = export.Sum(points, export.AggregationTemporality.CUMULATIVE, is_monotonic=True)
            encoded.append(export.Metric(metric.name + suffix, metric.help, "", data))
    # The environment is stronger than the name given here.
    resource = Resource.create(None if os.environ.get("OTEL_SERVICE_NAME") else {"service.name": service})
    scope = export.ScopeMetrics(InstrumentationScope("corral", __version__), encoded, "")
    return export.MetricsData([export.ResourceMetrics(resource, [scope], "")])
