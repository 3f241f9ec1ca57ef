"""A broker of Apache Kafka or of Corral as a child process, both started from the same properties."""

from __future__ import annotations

import asyncio
import re
import signal
import socket
import ssl
import subprocess
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Self

from corral import sync
from corral.kafka.protocol.messages.cluster import ApiVersionsRequest, MetadataRequest
from tests.support.interop.peers import HERE, KAFKA_JARS, LOOPBACK, free_port, java
from tests.support.kafka.running_broker import KafkaConnection
from tests.support.waiting import OUTSIDE_LIMIT_S, SHORTEST_S, wait_until

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from types import TracebackType

LIMIT_S: Final = OUTSIDE_LIMIT_S
SESSION_TIMEOUT_MS: Final = 30_000
"""It outlasts the stalls of a busy machine. A broker that loses its session changes leaders and their epochs."""
_TOO_EARLY: Final = "KeeperErrorCode = NodeExists"
"""What Apache's broker says when it ends because the session of its last life, which was killed, has not expired."""
JAVA: Final = HERE / "java"

LOGGING: Final = f"-Dlog4j.configuration=file:{JAVA / 'log4j.properties'}"
APACHE: Final = (*java(KAFKA_JARS), LOGGING, "kafka.Kafka")
CORRAL: Final = (sys.executable, "-m", "corral", "broker")


class KafkaBroker:
    """The only broker of a cluster; its coordination service runs elsewhere."""

    def __init__(
        self,
        command: Sequence[str],
        zookeeper: str,
        directory: Path,
        *,
        host: str = LOOPBACK,
        within: Sequence[str] = (),
        **settings: object,
    ) -> None:
        """Each of ``settings`` is a key of ``server.properties`` with underscores for dots.

        ``within`` is a command that runs the broker's command where ``host`` is.
        """
        self.host = host
        self.port = free_port()
        self.address = f"{host}:{self.port}"
        self.within = tuple(within)
        self.logs = directory / "logs"
        self.command = command
        """Another one can take over the data while the broker is stopped."""
        self._zookeeper = zookeeper
        self._output = directory / "output"
        self.properties = directory / "server.properties"
        own = {
            "broker.id": 0,
            "listeners": f"PLAINTEXT://{self.address}",
            "log.dirs": self.logs,
            "zookeeper.connect": zookeeper,
            "zookeeper.session.timeout.ms": SESSION_TIMEOUT_MS,
            "zookeeper.connection.timeout.ms": int(LIMIT_S * 1000),
            "offsets.commit.timeout.ms": SHORTEST_S * 1000,
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "transaction.state.log.num.partitions": 3,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.dedupe.buffer.size": 2097152,
            **{key.replace("_", "."): value for key, value in settings.items()},
        }
        self.properties.write_text("".join(f"{key}={value}\n" for key, value in own.items()))
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if value is not None:
            print("--- broker", self._output.read_text(errors="replace")[-5000:], sep="\n")
        self.end(signal.SIGKILL)

    def add_listener(self, name: str) -> str:
        """Listen at another port from the next start on. Returns its address."""
        address = f"{self.host}:{free_port()}"
        text = self.properties.read_text()
        self.properties.write_text(re.sub(r"(?m)^listeners=.*", rf"\g<0>,{name}://{address}", text))
        return address

    def start(self) -> None:
        """Return once it answers."""
        self.launch()
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_until(self._answers, "the broker answers", LIMIT_S)

    def launch(self) -> None:
        with self._output.open("ab") as output:
            self._process = subprocess.Popen(
                [*self.within, *self.command, str(self.properties)], stdout=output, stderr=subprocess.STDOUT
            )

    def _answers(self) -> bool:
        assert self._process is not None
        if self._process.poll() is not None:
            said = self._output.read_text(errors="replace")[-5000:]
            assert _TOO_EARLY in said, said
            self.launch()
            return False
        try:
            return self._responds()
        except (OSError, EOFError):
            return False

    def _responds(self) -> bool:
        """Without credentials, a secured listener responds only to the first step of a connection."""
        socket.create_connection((self.host, self.port), timeout=30).close()
        settings = self.properties.read_text()
        if re.search(r"protocol\.map=PLAINTEXT:(SASL_)?SSL", settings):
            self._shake_hands()
        elif re.search(r"protocol\.map=(?!PLAINTEXT:PLAINTEXT)", settings):
            asyncio.run(self._ask_for_versions())
        else:
            return asyncio.run(self._knows_cluster())
        return True

    def _shake_hands(self) -> None:
        """A certificate that this client does not trust is a response, too."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with socket.create_connection((self.host, self.port), LIMIT_S) as plain, suppress(ssl.SSLCertVerificationError):
            context.wrap_socket(plain, server_hostname=self.host).close()

    async def _ask_for_versions(self) -> None:
        async with KafkaConnection(*await asyncio.open_connection(self.host, self.port)) as client:
            await client.ask(ApiVersionsRequest(), 0)

    async def _knows_cluster(self) -> bool:
        """Apache's broker opens its port before the controller has told it anything."""
        async with KafkaConnection(*await asyncio.open_connection(self.host, self.port)) as client:
            answer = await client.ask(MetadataRequest(topics=[]), 4)
        return answer.controller_id >= 0 and any(each.port == self.port for each in answer.brokers)

    @property
    def is_running(self) -> bool:
        """Whether the process has not ended."""
        return self._process is not None and self._process.poll() is None

    def signal(self, number: signal.Signals) -> None:
        """Pause the process, or let it go on."""
        assert self._process is not None
        self._process.send_signal(number)

    def crash(self) -> None:
        """Kill the only broker of a cluster. Its next start need not wait until its session has expired."""
        self.end(signal.SIGKILL)
        with sync.connect(self._zookeeper) as client:
            for path in ("/controller", "/brokers/ids/0"):
                client.delete(path)

    def end(self, number: signal.Signals) -> None:
        """Send a signal, and wait until the process has ended."""
        if self._process is not None:
            self._process.send_signal(number)
            self._process.wait(LIMIT_S)
            self._process = None
