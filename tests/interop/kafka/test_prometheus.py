"""Prometheus itself scrapes a broker and its coordination service, and answers the queries of the dashboard."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from confluent_kafka import Consumer, Producer

from tests.support.interop.peers import PEERS, free_port
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.interop

LIMIT_S = 90
DASHBOARD = json.loads((REPOSITORY / "deploy/grafana/corral.json").read_text())


def query(prometheus: int, expression: str) -> list[Any]:
    """What Prometheus answers; nothing while it does not run."""
    text = urllib.parse.urlencode({"query": expression})
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{prometheus}/api/v1/query?{text}", timeout=10) as answer:
            found: list[Any] = json.load(answer)["data"]["result"]
            return found
    except urllib.error.HTTPError as error:
        with error:
            if error.code == HTTPStatus.SERVICE_UNAVAILABLE:
                return []
            raise AssertionError(f"{expression}: {error.read().decode()}") from None
    except OSError:
        return []


def queries() -> Iterator[tuple[str, str]]:
    """Title and query of each line that the dashboard draws."""
    for panel in DASHBOARD["panels"]:
        for target in panel.get("targets", ()):
            yield panel["title"], target["expr"].replace("$instance", ".*").replace("$__rate_interval", "1m")


def test_every_panel_has_data(tmp_path: Path) -> None:
    port, admin, prometheus = free_port(), free_port(), free_port()
    broker = [sys.executable, "-m", "corral", "broker", "--port", str(port), "--zookeeper-port", str(free_port())]
    broker += ["--data-dir", str(tmp_path / "data"), "--override", f"admin.server.port={admin}"]
    configuration = tmp_path / "prometheus.yml"
    targets = [{"job_name": "corral", "static_configs": [{"targets": [f"127.0.0.1:{admin}"]}]}]
    configuration.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": targets}))
    command = [
        str(PEERS / "prometheus/bin/prometheus"),
        f"--config.file={configuration}",
        f"--storage.tsdb.path={tmp_path / 'prometheus'}",
        f"--web.listen-address=127.0.0.1:{prometheus}",
    ]
    with (tmp_path / "log").open("wb") as log:
        processes = [subprocess.Popen(each, stdout=log, stderr=subprocess.STDOUT) for each in (broker, command)]
    try:
        wait_until(lambda: query(prometheus, 'up{job="corral"} == 1'), "the broker is scraped", LIMIT_S)
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{port}"})
        producer.produce("greetings", b"hello")
        assert producer.flush(60) == 0
        consumer = Consumer(
            {"bootstrap.servers": f"127.0.0.1:{port}", "group.id": "readers", "auto.offset.reset": "earliest"}
        )
        consumer.subscribe(["greetings"])
        wait_until(lambda: consumer.consume(1, 1.0), "the record is read", LIMIT_S)
        consumer.commit(asynchronous=False)

        for title, expression in queries():
            wait_until(lambda expression=expression: query(prometheus, expression), f"{title} has data", LIMIT_S)
        consumer.close()
    finally:
        for process in processes:
            process.send_signal(signal.SIGTERM)
            process.wait(LIMIT_S)
