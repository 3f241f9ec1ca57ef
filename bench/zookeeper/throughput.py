"""Operations a second, CPU per operation and latency under the loads of zkload."""

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from statistics import median

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.errors import BenchError
from bench.harness.programs import Figures, run
from bench.harness.report import Section, Table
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
Results = dict[tuple[str, int], list[Figures]]
"""What zkload printed in each round, by name of the work and number of the side."""


def measure(bench: Bench) -> list[Section]:
    servers = "each on a newly started server and an empty directory"
    return [compare(bench, "Throughput", servers, WORKS, lambda side, work: _measure_one(bench, side, work))]


def compare(
    bench: Bench, title: str, servers: str, works: Sequence[Work], measure_one: Callable[[Side, Work], Figures]
) -> Section:
    """The section on those of the works that are wanted; `servers` says what each turn is made on."""
    wanted = _wanted(bench.works, works)
    results: Results = defaultdict(list)
    for round_number in range(1, bench.rounds + 1):
        for work in wanted:
            for index, side in enumerate(bench.sides):
                figures = measure_one(side, work)
                if not figures["ops"]:
                    raise BenchError(f"{side.name} answered nothing under the load {work.name}")
                results[work.name, index].append(figures)
                say(
                    f"round {round_number}, {work.title}, {side.name}: {figures['ops_s']:,.0f} ops/s, "
                    f"{figures['cpu_us_per_op']:.1f} us CPU/op, p99.9 {figures['p999_us'] / 1000:.1f} ms"
                )
    return Section(
        title,
        f"`zkload`, 1,000 znodes of 1 KiB, {bench.measure_s} s after {bench.warm_up_s + 2} s of the same load, "
        f"{bench.rounds} rounds in turn, {servers}; median (smallest to largest). "
        f"Apache's heap: {bench.heap_mib} MiB at most.",
        [_rates(bench, wanted, results), _latencies(bench, wanted, results)],
        _errors(bench, wanted, results),
    )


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


def _medians(results: Results, work: Work, figure: str) -> tuple[float, float]:
    ours, theirs = (median(figures[figure] for figures in results[work.name, index]) for index in (0, 1))
    return ours, theirs


def _rates(bench: Bench, works: list[Work], results: Results) -> Table:
    names = [side.name for side in bench.sides]
    rates, cpus = ([f"{name} {unit}" for name in names] for unit in ("ops/s", "CPU us/op"))
    table = Table(("work", *rates, "ratio", *cpus, "ratio"))
    for work in works:
        row = [work.title]
        for figure, as_ratio in (("ops_s", _more), ("cpu_us_per_op", _less)):
            rounds = [[one[figure] for one in results[work.name, index]] for index in (0, 1)]
            row += [*map(report.spread, rounds), as_ratio(*map(median, rounds))]
        table.rows.append(row)
    return table


def _more(ours: float, theirs: float) -> str:
    return report.to_one(report.ratio(ours, theirs))


def _less(ours: float, theirs: float) -> str:
    return report.one_to(report.ratio(theirs, ours))


def _latencies(bench: Bench, works: list[Work], results: Results) -> Table:
    ours, theirs = (side.name for side in bench.sides)
    header = ["work"]
    figures = {"p50_us": "p50", "p999_us": "p99.9", "max_us": "max"}
    for title in figures.values():
        header += [f"{title} ms {ours}", theirs]
    table = Table(header)
    for work in works:
        row = [work.title]
        for figure in figures:
            our_time, their_time = _medians(results, work, figure)
            row += [report.milliseconds(our_time), report.milliseconds(their_time)]
        table.rows.append(row)
    return table


def _errors(bench: Bench, works: list[Work], results: Results) -> list[str]:
    """Remarks on requests that failed: there should be none."""
    remarks = []
    for work in works:
        for index, side in enumerate(bench.sides):
            errors = sum(figures["errors"] for figures in results[work.name, index])
            if errors:
                remarks.append(f"{side.name}, {work.title}: {errors:.0f} requests or connections failed")
    return remarks
