"""The command line. The exit status is 0 only if every outage was survived without a needless wait."""

import argparse
import signal
import statistics
import sys
import tempfile
from pathlib import Path

from bench.harness import results
from bench.harness.bench import say
from bench.harness.errors import BenchError
from bench.harness.results import Result
from bench.kafka.outages.disks import can_mount
from bench.kafka.outages.play import Outcome, play_in_parts
from bench.kafka.outages.schedule import draw
from bench.kafka.outages.sides import ApacheNode, CorralNode


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m bench.kafka.outages",
        description="Plays seeded outages on three nodes under a transactional Java application: see bench/README.md.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("side", choices=("corral", "kafka-4"))
    add("--corral", type=Path, default=Path(sys.executable).with_name("corral"), help="the installed command")
    add("--seed", type=int, default=1, help="of the schedule")
    add("--first", type=int, default=1, help="the number of the first outage")
    add("--outages", type=int, default=50, help="how many to play")
    add("--jobs", type=int, default=1, help="how many clusters play a part of them, side by side")
    add("--steps", action="store_true", help="mix in an operator who mistreats files, or leaves a node down")
    add("--timeout", type=float, default=75, help="seconds until an operator steps in; longer on a busy machine")
    add("--base-dir", type=Path, help="where a directory for disks and logs is made; it stays after a failure")
    add("--save", action="store_true", help="merge this side's counts into build/bench/results.json")
    return parser


def _counts(outcomes: list[Outcome]) -> dict[str, object]:
    verdicts = [outcome.verdict for outcome in outcomes if outcome.verdict]
    lost = [verdict.lost for verdict in verdicts if verdict.lost]
    repeated = [verdict.repeated for verdict in verdicts if verdict.repeated]
    waits = [outcome.waited_for_third for outcome in outcomes if outcome.waited_for_third is not None]
    times_s = [outcome.resumed_after_s for outcome in outcomes if outcome.resumed_after_s]
    return {
        "outages": len(outcomes),
        "survived without a loss, a repeat, unequal replicas or an operator": sum(
            outcome.is_survived for outcome in outcomes
        ),
        "with lost records (records)": f"{len(lost)} ({sum(lost)})",
        "with repeated records (records)": f"{len(repeated)} ({sum(repeated)})",
        "with replicas that `cluster verify` did not find equal": sum(
            each.replicas not in (None, "equal") for each in outcomes
        ),
        "needed an operator": sum(bool(outcome.interventions) for outcome in outcomes),
        "of these, not recovered and not checked": sum(not (each.verdict or each.error) for each in outcomes),
        "broken off by an error": sum(outcome.error is not None for outcome in outcomes),
        "two whole nodes waited for the third": f"{sum(waits)} of {len(waits)}",
        "median seconds until service resumed": f"{statistics.median(times_s):.0f}" if times_s else "-",
        "acknowledged records checked": sum(outcome.new_records for outcome in outcomes),
    }


def _save(side: str, title: str, outcomes: list[Outcome]) -> None:
    """Counts of the same schedule can be compared although they are from two runs."""
    same = (result for result in results.load() if (result.measurement, result.title) == ("outages", title))
    result = next(same, Result("outages", "schedule", title, method="counts"))
    verdicts = [outcome.verdict for outcome in outcomes if outcome.verdict]
    counts = {
        "lost": sum(bool(verdict.lost) for verdict in verdicts),
        "repeated": sum(bool(verdict.repeated) for verdict in verdicts),
        "operator": sum(bool(outcome.interventions) for outcome in outcomes),
        "waited": sum(bool(outcome.waited_for_third) for outcome in outcomes),
    }
    for metric, count in counts.items():
        result.figures.setdefault(metric, {})[side] = [count]
    results.save(result)


def _run(arguments: argparse.Namespace) -> int:
    side = CorralNode(arguments.corral.absolute()) if arguments.side == "corral" else ApacheNode()
    outages = [
        draw(arguments.seed, arguments.first + index, with_steps=arguments.steps) for index in range(arguments.outages)
    ]
    if not outages or arguments.jobs < 1:
        raise BenchError("--outages and --jobs must be at least 1")
    if any(outage.cuts_power for outage in outages) and not can_mount():
        raise BenchError("the schedule has power failures, which need root, loop devices and mkfs.ext4")
    base = Path(tempfile.mkdtemp(prefix="corral-outages-", dir=arguments.base_dir)).resolve()
    say(f"disks and logs: {base}")
    outcomes = play_in_parts(side, outages, base, arguments.timeout, arguments.jobs)
    print(f"| Seed {arguments.seed} | {side.name} |\n|---|---|")
    for title, count in _counts(outcomes).items():
        print(f"| {title} | {count} |")
    if arguments.save:
        title = f"{len(outages)} outages of seed {arguments.seed}, from number {arguments.first}"
        _save(side.name, title + ", with an operator's steps" * arguments.steps, outcomes)
    if any(outcome.waited_for_third or not outcome.is_survived for outcome in outcomes):
        return 1
    base.rmdir()
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # the nodes end with this process
    try:
        sys.exit(_run(_parser().parse_args()))
    except BenchError as error:
        sys.exit(f"bench: {error}")
