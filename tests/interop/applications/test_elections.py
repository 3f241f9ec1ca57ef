"""Flink and Spark give up their leadership when a connection ends. On a surviving member of Corral it does not end."""

import json
import shutil
from functools import partial

import pytest

from tests.support.interop.applications import deploy, eventually, installed
from tests.support.interop.java_programs import classes_of
from tests.support.interop.peers import PEERS, SERVERS
from tests.support.ports import free_port

pytestmark = [pytest.mark.soak, pytest.mark.parametrize("kind", sorted(SERVERS))]


@pytest.fixture
def deployment(tmp_path, kind):
    with deploy(tmp_path, SERVERS[kind]) as deployment:
        yield deployment


def survivors(deployment):
    return ",".join(server.address for server in deployment.followers())


def test_spark(deployment, kind):
    options = ["-Dspark.deploy.recoveryMode=ZOOKEEPER", f"-Dspark.deploy.zookeeper.url={survivors(deployment)}"]
    options += ["-Dspark.master.rest.enabled=false", "-Dspark.worker.timeout=240"]
    ports = [free_port(), free_port()]
    masters = "spark://" + ",".join(f"127.0.0.1:{port}" for port in ports)

    def start(main, *arguments):
        command = [f"org.apache.spark.deploy.{main}", "--host", "127.0.0.1", "--webui-port", 0, *arguments]
        environment = {"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_HOME": str(deployment.directory)}
        return deployment.java(PEERS / "spark/jars", *command, options=options, **environment)

    active = start("master.Master", "--port", ports[0])
    active.wait_for("I have been elected leader")
    standby = start("master.Master", "--port", ports[1])
    standby.wait_for("State change: CONNECTED")

    deployment.leader().kill()
    if kind == "apache":
        active.wait_for("Leadership has been revoked")
        eventually(lambda: active.is_running, False)
        return
    deployment.leader()
    # The master stores the worker in ZooKeeper before it responds.
    worker = start("worker.Worker", masters)
    worker.wait_for(f"Successfully registered with master spark://127.0.0.1:{ports[0]}")
    assert "SUSPENDED" not in active.log

    active.kill()
    standby.wait_for("Worker has been re-registered")


def test_flink(deployment, kind):
    jars, directory = installed("flink"), deployment.directory
    config = {
        "high-availability.type": "zookeeper",
        "high-availability.zookeeper.quorum": survivors(deployment),
        "high-availability.zookeeper.client.session-timeout": "30 s",
        "high-availability.storageDir": (directory / "ha").as_uri(),
        "execution.checkpointing.dir": (directory / "checkpoints").as_uri(),
        "execution.checkpointing.interval": "1 s",
        "pekko.ask.timeout": "60 s",
        "rest.bind-port": 0,
        "taskmanager.cpu.cores": 1,
    }
    addresses = "jobmanager.rpc.address jobmanager.bind-host rest.address rest.bind-address taskmanager.host"
    config |= dict.fromkeys([*addresses.split(), "taskmanager.bind-host"], "127.0.0.1")
    # Flink's start scripts would compute these.
    sizes = "task.heap task.off-heap framework.heap framework.off-heap managed jvm-metaspace"
    limits = [f"{part}.{limit}" for part in ("network", "jvm-overhead") for limit in ("min", "max")]
    config |= {f"taskmanager.memory.{key}": "64 mb" for key in [*(f"{part}.size" for part in sizes.split()), *limits]}
    (directory / "config.yaml").write_text(json.dumps(config))
    shutil.copytree(classes_of("FlinkJob", jars), directory, dirs_exist_ok=True)
    main = "org.apache.flink.container.entrypoint.StandaloneApplicationClusterEntryPoint"
    start_manager = partial(deployment.java, jars, main, "--configDir", directory, "--job-classname", "FlinkJob")

    active = start_manager()
    worker = deployment.java(jars, "org.apache.flink.runtime.taskexecutor.TaskManagerRunner", "--configDir", directory)
    active.wait_for("Completed checkpoint")

    deployment.leader().kill()
    deployment.leader()
    if kind == "apache":
        active.wait_for("switched from state RUNNING to SUSPENDED")
        active.wait_for("Restoring job")
        return
    # Each checkpoint is a write to ZooKeeper.
    checkpoints = active.log.count("Completed checkpoint")
    eventually(lambda: active.log.count("Completed checkpoint") >= checkpoints + 3)
    assert "SUSPENDED" not in active.log + worker.log
    assert "Restoring job" not in active.log

    standby = start_manager()
    active.kill()
    standby.wait_for("Restoring job")
    standby.wait_for("Completed checkpoint")
