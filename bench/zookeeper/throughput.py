"""Operations a second, CPU per operation and latency under the loads of zkload."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from bench.harness import results
from bench.harness.bench import Bench, say
from bench.harness.errors import BenchError
from bench.harness.programs import Figures, run
from bench.harness.report import Section
from bench.harness.results import Result
from bench.harness.sides import Side


@dataclass(frozen=True)
class Work:
    """A load of zkload."""

    name: str
    title: str
    options: str


WORKS = (
    Work("reads-30x32", "reads, 30 connections x 32 in flight", "-c 30 -p 32 -r 100"),
    Work("reads-30x1", "reads, 30 x 1", "-c 30 -p 1 -r 100"),
    Work("reads-1x1", "reads, one connection, one in flight", "-c 1 -p 1 -r 100"),
    Work("writes-30x32", "writes, fsynced, 30 x 32", "-c 30 -p 32 -r 0"),
    Work("writes-30x1", "writes, fsynced, 30 x 1", "-c 30 -p 1 -r 0"),
    Work("writes-1x1", "writes, fsynced, one in flight", "-c 1 -p 1 -r 0"),
    Work("mixed-30x8", "70 % reads, 30 x 8", "-c 30 -p 8 -r 70"),
    Work("ephemerals-30x8", "ephemeral create and delete, 30 x 8", "-c 30 -p 8 -r 0 -w"),
)

_SET = ("-n", 1000, "-b", 1024)


def measure(bench: Bench) -> list[Section]:
    return [compare(bench, "throughput", WORKS, lambda side, work: _measure_one(bench, side, work))]


def compare(
    bench: Bench, measurement: str, works: Sequence[Work], measure_one: Callable[[Side, Work], Figures]
) -> Section:
    """The section on those of the works that are wanted."""
    measured = []
    for work in _wanted(bench.works, works):
        result = Result(measurement, work.name, work.title, bench.measure_s)
        for round_number, _, side in bench.turns():
            figures = measure_one(side, work)
            if figures["errors"] or not figures["ops"]:
                raise BenchError(
                    f"{side.name}, {work.name}: {figures['errors']:.0f} errors, {figures['ops']:.0f} responses"
                )
            rate, cpu_us, p999_ms = figures["ops_s"], figures["cpu_us_per_op"], figures["p999_us"] / 1000
            result.add(side.name, {"ops_s": rate, "cpu_us_per_op": cpu_us, "p999_ms": p999_ms})
            say(f"round {round_number}, {work.title}, {side.name}: {rate:,.0f} ops/s, {cpu_us:.1f} us CPU/op")
        measured.append(results.keep(bench, result))
    return results.section(measurement, measured)


def _wanted(names: tuple[str, ...], works: Sequence[Work]) -> list[Work]:
    unknown = set(names) - {work.name for work in works}
    if unknown:
        raise BenchError(
            f"no such work: {', '.join(sorted(unknown))}; there are {', '.join(work.name for work in works)}"
        )
    return [work for work in works if not names or work.name in names]


def _measure_one(bench: Bench, side: Side, work: Work) -> Figures:
    with bench.server(side) as server:
        return load(bench, server.address, work, [server.pid])


def load(bench: Bench, addresses: str, work: Work, pids: Sequence[int], program: str = "zkload") -> Figures:
    """What zkload measured, after as much of the same load as warms servers up; their CPU time is counted."""
    options = work.options.split()
    run(program, addresses, *options, *_SET, "-t", bench.warm_up_s)
    counted = ",".join(map(str, pids))
    return run(program, addresses, *options, *_SET, "-k", "-t", bench.measure_s, "-P", counted)[-1]
