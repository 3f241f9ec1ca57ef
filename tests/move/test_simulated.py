"""Moves and backups in the simulator, and planted bugs that its seeds must find."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from dataclasses import replace

import pytest

from corral.kafka.admin.identity import Identity
from corral.kafka.client.reading import fetch
from corral.kafka.copying import group_offsets, inventory
from corral.move import aborted_copies, cutover, cutover_decisions, cutover_risks, schemas, worker
from corral.move.copy import copier, loop_prevention, other_writers, time_rules, writing
from corral.move.refresh import deciding
from corral.move.refresh.model import Adopt
from corral.move.verify import comparing
from corral.ops.backup import appending, archive, records, restoring
from corral.registry.copying import checking
from corral.simulation.move.applications import REPLACED, STAMPED, TRIMMED
from corral.simulation.move.clusters import Scenario
from corral.simulation.move.run import draw_operator, draw_scenario, simulate

MOVE = Scenario()
CALM = Scenario(faults=False, rounds=3)
DELETION = Scenario(rounds=0, deletions=2)
BACKUP = Scenario(is_backup=True, rounds=4)


def script(*steps):
    """Few random orders lead to a certain mistake, so a search among them would take long, and could fail."""
    return Scenario(faults=False, steps=len(steps), script=steps)


EARLY_PRODUCERS = script("run_once", "write", "write", "move_producers", "write")
USED_TARGET = script(*["create_at_target"] * 3, *["run_once"] * 2, *["consume"] * 4, *["cut_over"] * 3)


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


def soak(*values):
    return pytest.param(*values, marks=pytest.mark.soak)


@pytest.mark.parametrize("seed", [2, *map(slow, range(3, 7)), *map(soak, range(7, 120))])
def test_nothing_goes_wrong(seed):
    assert not simulate(seed, draw_scenario(seed)).violations


@pytest.mark.parametrize("seed", [*map(slow, range(4)), *map(soak, range(4, 120))])
def test_every_order_of_the_steps_is_safe(seed):
    assert not simulate(seed, draw_operator(seed)).violations


@pytest.mark.slow
def test_a_seed_repeats_in_another_process():
    command = [sys.executable, "-m", "corral", "simulate", "--move", "-q", "--seed=1", "--brokers=1"]
    first, second = (
        subprocess.check_output([*command, "--minutes=0.1"], env={**os.environ, "PYTHONHASHSEED": each})
        for each in "12"
    )
    assert first == second


async def nothing(*_):
    return set()


def records_are_committed_before_their_checkpoint(patch):
    write = writing.Writer.write

    async def write_apart(writer, batches):
        if writer._added and any(topic == inventory.PROGRESS_TOPIC for topic, _ in batches):
            await writer.commit()
        await write(writer, batches)

    patch.setattr(writing.Writer, "write", write_apart)


def the_core_forgets_added_partitions(patch):
    def forget(state):
        return replace(state, starts={each: start for each, start in state.starts.items() if not each.partition})

    def decide(*arguments):
        return [Adopt(forget(each.state)) if isinstance(each, Adopt) else each for each in deciding.decide(*arguments)]

    patch.setattr(worker, "decide", decide)


def losses_are_not_stored(patch):
    patch.setattr(copier, "write_losses", nothing)


def a_deleted_topic_is_no_loss(patch):
    patch.setattr(deciding, "lost_with", lambda *_: [])


def a_run_with_an_end_drops_a_deleted_topic_silently(patch):
    patch.setattr(worker, "decide_deletions", lambda *arguments: deciding.decide_deletions(*arguments)[-1:])


def time_rules_of_a_deleted_topic_stay_suspended(patch):
    patch.setattr(time_rules, "ended_topics", lambda *_: set())


def aborted_records_are_copied(patch):
    patch.setattr(fetch, "aborted_of", lambda _: [])


def progress_belongs_to_a_name(patch):
    patch.setattr(Identity, "conflict", lambda *_: None)


def time_rules_stay_suspended(patch):
    patch.setattr(time_rules.TimeRules, "restore", nothing)


def inherited_settings_stay_behind(patch):
    patch.setattr(inventory, "is_inherited", lambda *_, **__: False)


def copiers_are_not_recognized(patch):
    patch.setattr(loop_prevention.LoopPrevention, "returning", nothing)


def cutover_keeps_the_numbers(patch):
    patch.setattr(cutover_decisions, "resume", lambda offset, *_, **__: (offset, []))


def cutover_stores_nothing(patch):
    patch.setattr(cutover, "commit", nothing)


def cutover_overlooks_aborted_copies(patch):
    patch.setattr(aborted_copies, "_has_aborted", nothing)


def restore_keeps_the_numbers(patch):
    patch.setattr(restoring, "commit", lambda target, group, _: group_offsets.commit(target, group, group.offsets))


def restore_replaces_timestamps(patch):
    patch.setattr(appending.Appender, "_compare", nothing)
    patch.setattr(restoring, "time_rules", lambda _: {})


def backup_hides_deleted_offsets(patch):
    store = records.PartitionSaver._store
    patch.setattr(records.PartitionSaver, "_store", lambda saver, _: store(saver, archive.BATCHES))


def backups_overwrite_each_other(patch):
    create = archive.Archive.create
    patch.setattr(archive.Archive, "create", lambda *given: create(*given) or not archive.Archive.put(*given))


def late_copies_win(patch):
    patch.setattr(other_writers, "_is_late", lambda *_: False)


def late_copies_are_not_named(patch):
    patch.setattr(other_writers.OtherWriters, "_check_order", nothing)


def verify_overlooks_missing_records(patch):
    patch.setattr(comparing.Comparison, "add_missing", lambda *_: None)
    patch.setattr(comparing, "_find_missing", lambda *_, **__: comparing.Comparison())


def cutover_passes_records_before_the_first_copy(patch):
    patch.setattr(
        cutover,
        "risks_of",
        lambda *given: [each for each in cutover_risks.risks_of(*given) if each.harm.name != "OLDER"],
    )


def cutover_sets_a_group_back_silently(patch):
    for module in (cutover_decisions, cutover_risks):
        patch.setattr(module, "created_partitions", lambda observed, _: {*observed.entering.copies})
    patch.setattr(cutover_risks, "_repeated", lambda *_: ())


def a_move_ignores_schemas(patch):
    patch.setattr(schemas.SchemaGuard, "screen", nothing)


def a_restore_ignores_schemas(patch):
    patch.setattr(restoring, "judge", lambda *_: asyncio.sleep(0, checking.Findings()))
    patch.setattr(restoring, "judge_and_register", restoring.judge)


def a_move_appends_to_any_registry(patch):
    patch.setattr(schemas, "read_collision", lambda *_: asyncio.sleep(0))


@pytest.mark.parametrize(
    ("bug", "scenario", "invariant"),
    [
        slow(records_are_committed_before_their_checkpoint, MOVE, "Once"),
        (restore_keeps_the_numbers, BACKUP, "Group"),
        slow(the_core_forgets_added_partitions, replace(CALM, rounds=8), "Accounted"),
        slow(losses_are_not_stored, replace(MOVE, topics=(TRIMMED,)), "Accounted"),
        slow(a_deleted_topic_is_no_loss, DELETION, "Accounted"),
        soak(a_run_with_an_end_drops_a_deleted_topic_silently, DELETION, "Accounted"),
        soak(time_rules_of_a_deleted_topic_stay_suspended, DELETION, "Faithful"),
        slow(aborted_records_are_copied, CALM, "Faithful"),
        slow(time_rules_stay_suspended, replace(CALM, topics=(STAMPED,)), "Faithful"),
        slow(copiers_are_not_recognized, replace(CALM, moves_back=True), "Once"),
        (cutover_keeps_the_numbers, CALM, "Group"),
        slow(cutover_stores_nothing, CALM, "Group"),
        slow(cutover_overlooks_aborted_copies, MOVE, "Warned"),
        slow(progress_belongs_to_a_name, replace(BACKUP, topics=(REPLACED,), rounds=12), ""),
        slow(inherited_settings_stay_behind, BACKUP, "Faithful"),
        slow(restore_replaces_timestamps, replace(BACKUP, topics=(STAMPED,)), "Faithful"),
        slow(backup_hides_deleted_offsets, replace(BACKUP, topics=(TRIMMED,)), "Accounted"),
        slow(backups_overwrite_each_other, replace(BACKUP, overlaps=True), ""),
        slow(late_copies_win, EARLY_PRODUCERS, "Newest"),
        slow(verify_overlooks_missing_records, script("run_once", "write", "verify"), "Verified"),
        soak(late_copies_are_not_named, EARLY_PRODUCERS, "Order"),
        soak(cutover_passes_records_before_the_first_copy, USED_TARGET, "Group"),
        soak(cutover_sets_a_group_back_silently, USED_TARGET, "Group"),
        soak(a_move_ignores_schemas, script("change_schema", "write", "run_once"), "Readable"),
        soak(a_restore_ignores_schemas, script("back_up", "restore"), "Readable"),
        soak(a_move_appends_to_any_registry, script(*["change_schema"] * 4, *["run_once"] * 3), "Registry"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, bug, scenario, invariant):
    """A change of the broker shifts all seeds, so the test searches. It usually ends within the first few."""
    bug(monkeypatch)
    violations = (violation for seed in range(100) for violation in simulate(seed, scenario).violations)
    assert any(violation.startswith(invariant) for violation in violations)
