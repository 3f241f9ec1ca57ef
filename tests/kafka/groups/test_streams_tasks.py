"""How the tasks of a streams application are divided, for any members and any history."""

from __future__ import annotations

from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st

from corral.kafka.groups.streams.tasks import NO_TASKS, Role, Task, Tasks, Work, Worker, assign_tasks

WORK = st.lists(st.tuples(st.integers(0, 9), st.booleans()), min_size=1, max_size=4).map(
    lambda drawn: [Work(str(index), tasks, is_stateful) for index, (tasks, is_stateful) in enumerate(drawn)]
)
PROCESSES = st.lists(st.integers(0, 3), min_size=1, max_size=7)
"""The process of each member."""


def workers(processes: list[int], before: dict[str, Tasks]) -> list[Worker]:
    return [Worker(f"m{i}", f"p{process}", before.get(f"m{i}", NO_TASKS)) for i, process in enumerate(processes)]


@settings(max_examples=150)
@given(WORK, PROCESSES, PROCESSES, st.integers(0, 3))
def test_tasks_are_spread_evenly_and_stay_where_they_are(
    work: list[Work], first: list[int], then: list[int], standbys: int
) -> None:
    wanted = {(each.subtopology_id, partition) for each in work for partition in range(each.tasks)}
    stateful = {each.subtopology_id for each in work if each.is_stateful}
    before: dict[str, Tasks] = {}
    for processes in (first, first, then):
        members = workers(processes, before)
        assigned = assign_tasks(members, work, standbys)
        active = Counter(task[1:] for tasks in assigned.values() for task in tasks if task.role is Role.ACTIVE)
        assert active == Counter(wanted)
        for relevant in (stateful, {each.subtopology_id for each in work}):
            counts = [
                sum(task.role is Role.ACTIVE and task.subtopology_id in relevant for task in tasks)
                for tasks in assigned.values()
            ]
            assert max(counts) - min(counts) <= 1
        copies = Counter((worker.process_id, *task[1:]) for worker in members for task in assigned[worker.member_id])
        assert not copies or max(copies.values()) == 1, "a process has two copies of a task"
        copies_of = Counter(task[1:] for tasks in assigned.values() for task in tasks)
        for task in wanted:
            expected = 1 + min(standbys, len(set(processes)) - 1) if task[0] in stateful else 1
            assert copies_of[task] == expected
        if processes is first and before:
            for role in Role if not standbys else (Role.ACTIVE,):
                was = {key: {task for task in tasks if task.role is role} for key, tasks in before.items()}
                now = {key: {task for task in tasks if task.role is role} for key, tasks in assigned.items()}
                assert was == now, "nothing has changed, but tasks have moved"
        before = assigned


def test_a_task_goes_where_its_state_is() -> None:
    before = {"m0": frozenset({Task(Role.ACTIVE, "0", 0)}), "m2": frozenset({Task(Role.STANDBY, "0", 0)})}
    members = workers([0, 1, 2], before)[1:]
    assert assign_tasks(members, [Work("0", 1, True)], 0)["m2"] == {Task(Role.ACTIVE, "0", 0)}
