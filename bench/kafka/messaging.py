"""Corral's broker and Apache Kafka's in turn: records produced, consumed and passed on, memory and start."""

from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.harness import report
from bench.harness.bench import Bench, say
from bench.harness.brokers import ApacheBroker, Broker, BrokerSide, CorralBroker, running_broker, version_of_apache
from bench.harness.errors import BenchError
from bench.harness.processes import cpu_seconds, resident_mib
from bench.harness.programs import Figures, run
from bench.harness.report import Section, Table

WARM_CPU_S = 40.0
"""CPU time that a JVM gets first: a cold one needs about 20 times more of it for a request."""

_TLS = "ssl.keystore.type=PEM\nssl.keystore.location={0}\nssl.truststore.type=PEM\nssl.truststore.location={0}\n"


@dataclass(frozen=True)
class Load:
    """What kafkaload does. ``figure`` is what is compared."""

    name: str
    title: str
    work: str
    options: str
    partitions: int = 1
    figure: str = "mb_s"

    def shown(self, figures: Figures) -> float:
        """What is compared, in the unit that the title names."""
        return figures[self.figure] / (1000 if self.figure.endswith("_us") else 1)


SMALL = "-r 100 -b 16384 -p 5"
LOADS = (
    Load("produce", "produce 100-byte records, 16 KiB batches, 5 in flight, 1 partition: MB/s", "produce", SMALL),
    Load("produce-6", "the same, 6 partitions: MB/s", "produce", f"{SMALL} -n 6", 6),
    Load("produce-large", "produce 1 KiB records, 256 KiB batches: MB/s", "produce", "-r 1024 -b 262144 -p 5"),
    Load(
        "steady",
        "100-byte records at 49 MB/s, the same batches: p99.9 ms",
        "produce",
        f"{SMALL} -R 3000",
        figure="p999_us",
    ),
    Load("one", "one record in flight, acks=all: records/s", "produce", "-r 100 -b 1", figure="ops_s"),
    Load("thirty", "thirty such producers: records/s", "produce", "-r 100 -b 1 -c 30", figure="ops_s"),
    Load("consume", "consume 1 KiB records from the page cache: MB/s", "consume", ""),
    Load("relay", "producer to consumer, 500 records/s: median ms", "relay", "", figure="p50_us"),
)


def measure(bench: Bench, certificate: Path | None = None) -> list[Section]:
    """All loads on one broker after the other, each on a topic of its own; over TLS if there is a certificate."""
    settings, program = ("", "kafkaload") if certificate is None else (_TLS.format(certificate), "kafkaload-tls")
    sides: tuple[BrokerSide, BrokerSide] = (CorralBroker(), ApacheBroker(bench.heap_mib))
    loads = [load for load in LOADS if not bench.works or load.name in bench.works]
    if not loads:
        raise BenchError(f"no such work; there are {', '.join(load.name for load in LOADS)}")
    results: dict[tuple[str, int], list[Figures]] = defaultdict(list)
    others: dict[tuple[str, int], list[float]] = defaultdict(list)
    for round_number in range(1, bench.rounds + 1):
        for index, side in enumerate(sides):
            with running_broker(bench, side, settings) as broker:
                others["start", index].append(broker.ready_after_s * 1000)
                others["idle", index].append(resident_mib(broker.process.pid))
                address = broker.address if certificate is None else broker.secure_address
                _warm_up(broker, side, address, program)
                for load in loads:
                    figures = _measure_one(bench, broker, load, address, program)
                    results[load.name, index].append(figures)
                    say(f"round {round_number}, {side.name}, {load.title}: {load.shown(figures):,.2f}")
                others["loaded", index].append(resident_mib(broker.process.pid))
    table = Table(LOAD_HEADER)
    for load in loads:
        table.rows.append(compare_loads(load, results[load.name, 0], results[load.name, 1]))
    rest = Table(("", "Corral", "Apache", "ratio"))
    for key, title in (
        ("start", "process start to first answer, ms"),
        ("idle", "resident memory then, MiB"),
        ("loaded", "resident memory after all loads, MiB"),
    ):
        rest.rows.append(compare_sides(title, others[key, 0], others[key, 1]))
    how = (
        f"`kafkaload`, {bench.measure_s} s each on a new topic, {report.turns(bench.rounds)}. CPU is that of the "
        "broker for each request. Both brokers have the same properties, and a Corral server for coordination. Apache "
        f"Kafka {version_of_apache()} gets {WARM_CPU_S:g} s of CPU time before it is measured, and a heap of "
        f"{bench.heap_mib} MiB at most."
    )
    return [Section("A broker" if certificate is None else "A broker with TLS", how, [table, rest])]


def _warm_up(broker: Broker, side: BrokerSide, address: str, program: str) -> None:
    broker.create_topic("warm", 6)
    run(program, address, "produce", "warm", *SMALL.split(), "-n", 6, "-w", 0, "-t", 1)
    while isinstance(side, ApacheBroker) and cpu_seconds(broker.process.pid) < WARM_CPU_S:
        run(program, address, "produce", "warm", "-b", 1, "-c", 10, "-n", 6, "-w", 0, "-t", 3)
        run(program, address, "produce", "warm", *SMALL.split(), "-n", 6, "-w", 0, "-t", 1)
        run(program, address, "consume", "warm", "-w", 0, "-t", 2)
        run(program, address, "relay", "warm", "-w", 0, "-t", 1)


def _measure_one(bench: Bench, broker: Broker, load: Load, address: str, program: str) -> Figures:
    broker.create_topic(load.name, load.partitions)
    if load.work == "consume":
        run("kafkaload", broker.address, "produce", load.name, "-r", 1024, "-b", 262144, "-p", 5, "-w", 0, "-t", 3)
    return run_load(bench, load, address, str(broker.process.pid), program)


def run_load(bench: Bench, load: Load, addresses: str, pids: str, program: str = "kafkaload") -> Figures:
    """What the program measures on a topic with the name of the load."""
    arguments = [addresses, load.work, load.name, *load.options.split(), "-w", 1, "-t", bench.measure_s]
    figures = run(program, *arguments, "-P", pids)[-1]
    if figures["errors"] or not figures["ops"]:
        raise BenchError(f"{load.title}: {figures['errors']:.0f} errors, {figures['ops']:.0f} answers")
    return figures


LOAD_HEADER = ("load", "Corral", "Apache", "ratio", "CPU", "CPU each, us", "Apache", "p99.9, ms", "Apache")


def compare_loads(load: Load, ours: list[Figures], theirs: list[Figures]) -> tuple[str, ...]:
    """A row under LOAD_HEADER."""
    rates = [[load.shown(one) for one in side] for side in (ours, theirs)]
    cpu_us = [median(one["cpu_us_per_op"] for one in side) for side in (ours, theirs)]
    slow_us = [median(one["p999_us"] for one in side) for side in (ours, theirs)]
    cpu_ratio = report.ratio(cpu_us[1], cpu_us[0])
    if load.figure == "mb_s":
        # Only then requests of both sides can have different sizes.
        cpu_ratio = report.ratio(*(median(one["cpu_ms_per_mb"] for one in side) for side in (theirs, ours)))
    return (
        load.title,
        *map(report.spread, rates),
        report.to_one(report.ratio(*map(median, rates))),
        report.one_to(cpu_ratio),
        *map(report.number, cpu_us),
        *map(report.milliseconds, slow_us),
    )


def compare_sides(title: str, ours: list[float], theirs: list[float]) -> tuple[str, ...]:
    """A row of a table with both sides and their ratio."""
    share = report.to_one(report.ratio(median(ours), median(theirs)))
    return (title, report.spread(ours), report.spread(theirs), share)
