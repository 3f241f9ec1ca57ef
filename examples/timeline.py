"""Visits of a shop, rolled up while they happen. Needs `corral broker` and `pip install -e '.[timeline]'`.

python examples/timeline.py 127.0.0.1:9092

Another process keeps the datasource and answers queries. This one writes visits, and asks once a second, as a client of
Apache Druid would.
"""

import json
import random
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

from confluent_kafka import Producer

SPECIFICATION = """
topic = "visits"
servers = "{servers}"
step = "1s"
dimensions = ["page"]

[measures]
visits = "count"
visitors = "distinct(visitor)"
"""
QUERY = """
SELECT page, SUM(visits) AS visits, APPROX_COUNT_DISTINCT_DS_HLL(visitors) AS visitors
FROM visits GROUP BY page ORDER BY visits DESC
"""


def ask(address: str) -> list[dict[str, object]]:
    body = json.dumps({"query": QUERY}).encode()
    request = urllib.request.Request(f"{address}/druid/v2/sql", body, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=10) as answer:
        return json.load(answer)


def main(servers: str, seconds: int = 20) -> None:
    producer = Producer({"bootstrap.servers": servers})
    producer.produce("visits", json.dumps({"page": "/", "visitor": 0}))
    producer.flush()
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "visits.toml"
        file.write_text(SPECIFICATION.format(servers=servers))
        command = [sys.executable, "-m", "corral", "timeline", "run", str(file), "--data-dir", folder]
        command += ["--port", "0", "--every", "1"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as task:
            try:
                address = task.stdout.readline().split()[-1]
                while not ask(address):  # The first record is not visible yet.
                    time.sleep(0.1)
                for _ in range(seconds):
                    for _ in range(1000):
                        page = random.choice(["/", "/", "/", "/shoes", "/hats"])
                        producer.produce("visits", json.dumps({"page": page, "visitor": random.randrange(5000)}))
                    producer.flush()
                    time.sleep(1)
                    print(
                        *(f"{each['page']}: {each['visits']} of {each['visitors']}" for each in ask(address)), sep="  "
                    )
            finally:
                task.terminate()
                task.wait()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    with suppress(KeyboardInterrupt):
        main(sys.argv[1], *map(int, sys.argv[2:]))
