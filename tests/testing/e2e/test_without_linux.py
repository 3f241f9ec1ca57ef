"""The fixtures and the services of ``make run`` work without what only Linux has, and with the open files of macOS.

This hides names and files from Python. It does not show how the kernel of macOS behaves.
"""

import os
import subprocess
import sys

import pytest

from corral.system.http.client import fetch
from tests.support.kafka.broker_output import port_in
from tests.support.waiting import PATIENT_BROKERS, PATIENT_MEMBERS

pytestmark = pytest.mark.slow

HIDE_LINUX = """
import errno, fcntl, os, re, resource, select, socket, sys, sysconfig, time

sysconfig.get_config_vars()  # The name of its module contains the platform.
sys.platform = "darwin"
sys.modules["_scproxy"] = type(sys)("_scproxy")
vars(sys.modules["_scproxy"]).update(_get_proxies=dict, _get_proxy_settings=dict)
sys.modules["backports.zstd"] = None
HIDDEN = re.compile(
    r"fdatasync|posix_fa.*|POSIX_FADV_.*|sched_.etaffinity|memfd_create|eventfd.*|pidfd_open|pipe2|splice|waitid|RWF_.*"
    r"|copy_file_range|O_(DIRECT|NOATIME|PATH|TMPFILE)|.etxattr|epoll|prlimit|CLOCK_BOOTTIME|MSG_MORE|SOCK_NONBLOCK"
    r"|SOCK_CLOEXEC|TCP_(CORK|KEEPIDLE|QUICKACK|USER_TIMEOUT)"
)
for module in (os, resource, select, socket, time):
    for name in filter(HIDDEN.fullmatch, dir(module)):
        delattr(module, name)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)
fcntl.F_FULLFSYNC = fcntl.F_GETFL


def refuse(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    if event == "fcntl.lockf":
        raise BlockingIOError(errno.EAGAIN, "the process has the file's flock")


sys.addaudithook(refuse)
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
"""
USE_FIXTURES = f"""
import corral.sync, corral.testing.ports, types
from confluent_kafka import Consumer, Producer
from corral.testing import Cluster, Ensemble

# The kernel is still the real one. Linux picks free ports at random, so it would give a released one to another socket.
corral.testing.ports.sys = types.SimpleNamespace(platform={sys.platform!r})
with (
    Ensemble(3, properties={PATIENT_MEMBERS}) as ensemble,
    corral.sync.connect(ensemble.address, session_timeout=60, connect_timeout=120) as client,
):
    client.create("/a", b"")
with Cluster(3, properties={PATIENT_BROKERS}) as cluster:
    cluster.create_topic("t", 3)
    producer = Producer({{"bootstrap.servers": cluster.address, "transactional.id": "p", "compression.type": "zstd"}})
    producer.init_transactions(120)
    producer.begin_transaction()
    producer.produce("t", bytes(1000))
    producer.commit_transaction(120)
    consumer = Consumer({{"bootstrap.servers": cluster.address, "group.id": "g", "auto.offset.reset": "earliest"}})
    consumer.subscribe(["t"])
    assert consumer.poll(120).value() == bytes(1000)
    consumer.close()
"""


@pytest.fixture
def environment(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(HIDE_LINUX)
    return os.environ | {"PYTHONPATH": os.pathsep.join([str(tmp_path), *sys.path]), "PYTHONUNBUFFERED": "1"}


def test_the_fixtures(environment):
    script = f"import sys; assert sys.platform == 'darwin'\n{USE_FIXTURES}"
    done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr


def test_the_services_of_make_run(environment, tmp_path):
    ports = [word for name in ("", "zookeeper-", "console-", "registry-") for word in (f"--{name}port", "0")]
    command = [sys.executable, "-m", "corral", "broker", "--data-dir", str(tmp_path / "data"), *ports]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, text=True, **pipes) as process:
        try:
            ports = {port_in(process, r"http://[\w.]+:(\d+)") for _ in ("registry", "console")}
            assert len(ports) == 2
            for port in ports:
                assert fetch(f"http://127.0.0.1:{port}/", timeout_s=60, max_bytes=1 << 20, uses_proxy=False).is_success
        finally:
            process.terminate()
            _, errors = process.communicate()
    assert process.returncode == 0, errors
    assert "Traceback" not in errors
