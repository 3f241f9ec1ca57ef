"""Apache Iceberg's REST catalog, with its tables in a folder."""

from __future__ import annotations

import subprocess
import urllib.request
from contextlib import contextmanager, suppress

from tests.support.interop.java_programs import classes_of
from tests.support.interop.peers import LOOPBACK, PEERS, free_port, java
from tests.support.waiting import OUTSIDE_LIMIT_S, wait_until

JARS = PEERS / "iceberg-rest"


@contextmanager
def rest_catalog(folder):
    """Gives its URL."""
    port, log = free_port(), folder / "rest.log"
    url = f"http://{LOOPBACK}:{port}"
    hadoop = (PEERS / "spark/jars").glob("hadoop-client-*.jar")
    command = [*java(JARS, classes_of("IcebergRestCatalog", JARS), *hadoop), f"-Djava.io.tmpdir={folder}"]
    command += ["IcebergRestCatalog", LOOPBACK, str(port), str(folder)]
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def responds():
        assert process.poll() is None, log.read_text()[-4000:]
        with suppress(OSError), opener.open(f"{url}/v1/namespaces", timeout=60):
            return True
        return False

    with log.open("wb") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            wait_until(responds, "the REST catalog responds", OUTSIDE_LIMIT_S)
            yield url
        finally:
            process.kill()
