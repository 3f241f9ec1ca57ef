"""Apache Spark on loopback: a Connect server with two executors, each in a JVM of its own."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import urllib.error
import urllib.request
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from tests.support.interop.peers import LOOPBACK, PEERS, QUICK_JVM, class_path, free_port
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

JARS: Final = (PEERS / "spark/jars", PEERS / "spark-packages")
_OPENED: Final = (
    "java.lang",
    "java.lang.invoke",
    "java.net",
    "java.nio",
    "java.util",
    "sun.nio.ch",
    "sun.util.calendar",
)
_JVM: Final = (*QUICK_JVM, "-XX:+UseTransparentHugePages")
_SMALL_CLUSTER: Final = {
    "spark.master": "local-cluster[2,1,512]",
    "spark.executor.memory": "512m",
    "spark.executor.extraJavaOptions": " ".join(_JVM),
    "spark.sql.shuffle.partitions": "2",
    "spark.network.timeout": "900s",
    "spark.locality.wait": "0",
    # Compiling code for each query would take longer than interpreting it for a few rows.
    "spark.sql.codegen.wholeStage": "false",
    "spark.sql.codegen.factoryMode": "NO_CODEGEN",
    "spark.sql.adaptive.enabled": "false",
    "spark.sql.ui.explainMode": "simple",
}
_LOGGING: Final = """
rootLogger = warn, console
appender.console.type = Console
appender.console.name = console
logger.server.name = org.apache.spark.sql.connect.service.SparkConnectServer
logger.server.level = info
"""


class Spark(NamedTuple):
    address: str
    ui_port: int
    driver_pid: int

    @contextmanager
    def paused_executors(self) -> Iterator[None]:
        """No job can end while the block runs."""
        children = subprocess.check_output(["ps", "-o", "pid=", "--ppid", str(self.driver_pid)])
        pids = [int(pid) for pid in children.split()]
        assert len(pids) == 2
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        try:
            yield
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)

    def has_executors(self) -> bool:
        """Whether both have joined. The monitoring API knows the application only some time after the start."""
        try:
            return len(self.status("executors")) == 3
        except urllib.error.HTTPError as error:
            error.close()
        except (OSError, ValueError):
            pass
        return False

    def status(self, resource: str) -> Any:
        """A resource of the monitoring API, such as ``jobs``."""
        url = f"http://{LOOPBACK}:{self.ui_port}/api/v1/applications"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, timeout=OUTSIDE_LIMIT_S) as response:
            [application] = json.load(response)
        with opener.open(f"{url}/{application['id']}/{resource}", timeout=OUTSIDE_LIMIT_S) as response:
            return json.load(response)


@contextmanager
def connect_server(home: Path, settings: Mapping[str, str], jvm: tuple[str, ...]) -> Iterator[tuple[str, int]]:
    """A Spark Connect server with its files in ``home``. Gives its address and its process id."""
    (home / "jars").mkdir(parents=True)
    for name, jar in {jar.name: jar for directory in reversed(JARS) for jar in directory.glob("*.jar")}.items():
        (home / "jars" / name).symlink_to(jar)
    (home / "RELEASE").touch()
    port = free_port()
    properties = {
        "spark.connect.grpc.binding.address": LOOPBACK,
        "spark.connect.grpc.binding.port": port,
        "spark.driver.host": LOOPBACK,
        "spark.local.dir": home,
        "java.io.tmpdir": home,
        **settings,
    }
    command = [
        "java",
        *jvm,
        *(f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in _OPENED),
        *(f"-D{name}={value}" for name, value in properties.items()),
        *("-cp", class_path(home / "jars", home / "conf"), "org.apache.spark.sql.connect.service.SparkConnectServer"),
    ]
    variables = {
        "SPARK_HOME": str(home),
        "SPARK_SCALA_VERSION": "2.13",
        "SPARK_LOCAL_IP": LOOPBACK,
        "SPARK_LOCAL_HOSTNAME": LOOPBACK,
    }
    (home / "conf").mkdir()
    (home / "conf/log4j2.properties").write_text(_LOGGING)
    log = home / "log"
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, cwd=home, env=os.environ | variables, stdout=output, stderr=output, start_new_session=True
        )

    def has_started() -> bool:
        assert process.poll() is None, log.read_text()[-4000:]
        return "Spark Connect server started" in log.read_text()

    try:
        wait_until(has_started, "Spark starts", 2 * OUTSIDE_LIMIT_S)
        yield f"sc://{LOOPBACK}:{port}", process.pid
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # with the executors
        process.wait()


@contextmanager
def spark_cluster(home: Path) -> Iterator[Spark]:
    """It reads from the object store that the environment names."""
    ui_port = free_port()
    settings = _SMALL_CLUSTER | {
        "spark.ui.port": str(ui_port),
        # Corral must not depend on the server's defaults.
        "spark.sql.session.timeZone": "Asia/Tokyo",
        "spark.sql.ansi.enabled": "false",
        "spark.sql.legacy.statisticalAggregate": "true",
        "spark.hadoop.fs.s3.impl": "org.apache.hadoop.fs.s3a.S3AFileSystem",
        "spark.hadoop.fs.s3a.endpoint": os.environ["AWS_ENDPOINT_URL"],
        "spark.hadoop.fs.s3a.endpoint.region": os.environ["AWS_DEFAULT_REGION"],
        "spark.hadoop.fs.s3a.path.style.access": "true",
        "spark.hadoop.fs.s3a.aws.credentials.provider": (
            "software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider"
        ),
    }
    with connect_server(home, settings, (*_JVM, "-Xms1g", "-Xmx1g", "-Xmn600m")) as (address, pid):
        spark = Spark(address, ui_port, pid)
        wait_until(spark.has_executors, "two executors join the driver", 2 * OUTSIDE_LIMIT_S)
        yield spark
