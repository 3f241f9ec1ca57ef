"""The loads of throughput over TLS: each server has a certificate, clients need none."""

from pathlib import Path

from bench.harness.bench import Bench
from bench.harness.programs import Figures
from bench.harness.report import Section
from bench.harness.server import free_ports
from bench.harness.sides import Side
from bench.zookeeper.throughput import WORKS, Work, compare, load
from corral.system.tls.certificate_authority import CertificateAuthority

_CERTIFICATE = "server.pem"


def _certificate(bench: Bench) -> Path:
    made = CertificateAuthority().issue("CN=server", ["127.0.0.1"])
    path = bench.base / _CERTIFICATE
    path.write_bytes(made.key_pem + made.certificate_pem)
    return path


def measure(bench: Bench) -> list[Section]:
    """The same table as without TLS."""
    certificate = _certificate(bench)

    def measure_one(side: Side, work: Work) -> Figures:
        port = free_ports(1)[0]
        settings = {
            "secureClientPort": str(port),
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "ssl.keyStore.location": str(certificate),
            "ssl.trustStore.location": str(certificate),
            "ssl.clientAuth": "none",
        }
        with bench.server(side, settings) as server:
            return load(bench, f"127.0.0.1:{port}", work, [server.pid], "zkload-tls")

    return [compare(bench, "tls", WORKS, measure_one)]
