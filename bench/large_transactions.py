"""The replicator beside the server's own replica, for transactions of 1,000 rows: `python -m bench.large_transactions`.

Both are paused while the source writes a backlog, and then catch up one after the other. CPU is that of the target's
server and of the replicator.
"""

import argparse
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from tests.support.interop.databases import Database

from bench.databases import COLUMNS, ROWS, Corral, Side, last_id, replica_of, wait_for_row, write_rows
from bench.harness import results
from bench.harness.bench import say
from bench.harness.processes import cpu_seconds
from bench.harness.results import Result


def measure(source: Database, ours: Database, theirs: Database, sizes: dict[int, int]) -> Iterator[Result]:
    """``sizes`` has the number of rounds for each number of transactions."""
    corral, replica = Corral(source, ours), replica_of(source, theirs)
    source.run("CREATE DATABASE shop", f"CREATE TABLE shop.t ({COLUMNS})")
    sides: list[tuple[Side, Database]] = [(corral, ours), (replica, theirs)]
    corral.start()
    try:
        for transactions, rounds in sizes.items():
            rows = transactions * ROWS
            title = f"{source.kind}, {transactions:,} transactions of {ROWS:,} rows"
            result = Result("replicator", f"{source.kind}-{transactions}", title)
            for _ in range(rounds):
                # Both have applied a change since their start, and hold no transaction while they are paused.
                write_rows(source, 1, 1)
                for side, target in sides:
                    wait_for_row(target, last_id(source))
                    side.pause()
                write_rows(source, transactions, ROWS)
                last = last_id(source)
                sides.reverse()
                for side, target in sides:
                    begin, server_s, own_s = time.perf_counter(), cpu_seconds(target.pid), corral.cpu_s
                    side.go_on()
                    wait_for_row(target, last)
                    wall_s, server_s = time.perf_counter() - begin, cpu_seconds(target.pid) - server_s
                    own_s = corral.cpu_s - own_s if side is corral else 0.0
                    say(f"{title}, {side.name}: {wall_s:.2f} s; CPU: server {server_s:.2f} s, replicator {own_s:.2f} s")
                    result.add(side.name, {"records_s": rows / wall_s, "cpu_us": 1e6 * (server_s + own_s) / rows})
            yield result
    finally:
        corral.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("kind", nargs="?", default="mariadb", choices=["mariadb", "mysql-8.0"])
    parser.add_argument("--transactions", type=int, default=100, help="in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--large-rounds", type=int, default=3, help="with ten times as many transactions")
    parser.add_argument("--save", action="store_true", help="store the rounds in build/bench/results.json")
    arguments = parser.parse_args()
    sizes = {arguments.transactions: arguments.rounds, 10 * arguments.transactions: arguments.large_rounds}
    with tempfile.TemporaryDirectory(prefix="corral-bench-") as directory, ExitStack() as opened:
        source, ours, theirs = (
            opened.enter_context(Database(arguments.kind, Path(directory, str(number)), number)) for number in (1, 2, 3)
        )
        measured = list(measure(source, ours, theirs, {size: rounds for size, rounds in sizes.items() if rounds}))
    for result in measured if arguments.save else ():
        results.save(result)
    print(results.section("replicator to a database", measured).markdown())


if __name__ == "__main__":
    main()
