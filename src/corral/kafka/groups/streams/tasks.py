"""Divides the tasks of a streams application among its members.

Each task has one *active* copy, which handles records. A task with state may also have *standby* copies, which only
follow its changelog, so that another process can go on quickly. The work is spread evenly, and a task stays where it
was, or goes where a standby copy has its state already.
"""

from __future__ import annotations

import enum
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from heapq import heapify, heappop, heappush, heapreplace
from typing import NamedTuple


class Role(enum.IntEnum):
    """What a member does for a task."""

    ACTIVE = 0
    STANDBY = 1


class Task(NamedTuple):
    """A copy of a task: the records of partition number ``partition`` in all topics of a subtopology."""

    role: Role
    subtopology_id: str
    partition: int


TaskId = tuple[str, int]
Tasks = frozenset[Task]
NO_TASKS: Tasks = frozenset()


class Worker(NamedTuple):
    """A member. Those of one process share a directory, which can hold only one copy of a task."""

    member_id: str
    process_id: str
    previous: Tasks


class Work(NamedTuple):
    """The tasks of one subtopology."""

    subtopology_id: str
    tasks: int
    is_stateful: bool


def assign_tasks(workers: Sequence[Worker], work: Iterable[Work], standbys: int) -> dict[str, Tasks]:
    """The tasks of each member. Tasks with state are spread evenly by themselves, because they cost most."""
    if not workers:
        return {}
    division = _Division(workers)
    stateful: list[TaskId] = []
    stateless: list[TaskId] = []
    for each in work:
        (stateful if each.is_stateful else stateless).extend((each.subtopology_id, one) for one in range(each.tasks))
    for tasks in (stateful, stateless):
        division.add_active(tasks)
    if standbys:
        division.add_standbys(stateful, standbys)
    return {worker.member_id: frozenset(division.tasks[worker.member_id]) for worker in workers}


_Entry = tuple[tuple[float, int], int, str]
"""A member in a queue: its load, its place in the list of members, and its id."""


class _Division:
    """The tasks that members have so far."""

    def __init__(self, workers: Sequence[Worker]) -> None:
        self.tasks: dict[str, set[Task]] = {worker.member_id: set() for worker in workers}
        self._processes = {worker.member_id: worker.process_id for worker in workers}
        self._members = Counter(self._processes.values())
        self._loads = Counter[str]()
        """The number of tasks of each process."""
        self._holders: dict[TaskId, set[str]] = defaultdict(set)
        """The processes that have a copy of a task."""
        self._previous = {role: _holders_before(workers, role) for role in Role}

    def add_active(self, tasks: Sequence[TaskId]) -> None:
        """Give each task to one member."""
        total = len(tasks) + sum(map(len, self.tasks.values()))
        least, more = divmod(total, len(self.tasks))
        """Each member gets ``least`` tasks, and ``more`` members get one more."""
        above = sum(len(each) > least for each in self.tasks.values())

        def give(member_id: str, task: TaskId) -> bool:
            nonlocal above
            count = len(self.tasks[member_id])
            if count > least or (count == least and above >= more):
                return False
            above += count == least
            self._give(member_id, Role.ACTIVE, task)
            return True

        left = tasks
        for role in Role:
            before = self._previous[role]
            left = [task for task in left if not any(give(member_id, task) for member_id in before.get(task, ()))]
        queue = self._by_load()
        for task in left:
            while not give(self._least_loaded(queue), task):
                heappop(queue)

    def add_standbys(self, tasks: Sequence[TaskId], copies: int) -> None:
        """Give copies of each task to other processes, as far as there are any."""
        total = len(tasks) * copies + sum(map(len, self.tasks.values()))
        most = -(-total // len(self.tasks))
        queue = self._by_load()
        for task in [*tasks] * copies:
            if len(self._holders[task]) < len(self._members):
                self._give(self._place_of_standby(task, most, queue), Role.STANDBY, task)

    def _place_of_standby(self, task: TaskId, most: int, queue: list[_Entry]) -> str:
        """Where a task was before, if there is room for it, else the least loaded member."""
        holders = self._holders[task]
        for role in (Role.STANDBY, Role.ACTIVE):
            for member_id in self._previous[role].get(task, ()):
                if self._processes[member_id] not in holders and len(self.tasks[member_id]) < most:
                    return member_id
        passed = []
        while self._processes[member_id := self._least_loaded(queue)] in holders:
            passed.append(heappop(queue))
        for each in passed:
            heappush(queue, each)
        return member_id

    def _by_load(self) -> list[_Entry]:
        queue = [(self._load_of(member_id), place, member_id) for place, member_id in enumerate(self.tasks)]
        heapify(queue)
        return queue

    def _least_loaded(self, queue: list[_Entry]) -> str:
        """The first member of a queue, which is brought up to date on the way."""
        while True:
            load, place, member_id = queue[0]
            now = self._load_of(member_id)
            if now == load:
                return member_id
            heapreplace(queue, (now, place, member_id))

    def _load_of(self, member_id: str) -> tuple[float, int]:
        process = self._processes[member_id]
        return self._loads[process] / self._members[process], len(self.tasks[member_id])

    def _give(self, member_id: str, role: Role, task: TaskId) -> None:
        process = self._processes[member_id]
        self.tasks[member_id].add(Task(role, *task))
        self._loads[process] += 1
        self._holders[task].add(process)


def _holders_before(workers: Sequence[Worker], role: Role) -> Mapping[TaskId, list[str]]:
    holders: dict[TaskId, list[str]] = defaultdict(list)
    for worker in workers:
        for task in worker.previous:
            if task.role is role:
                holders[task.subtopology_id, task.partition].append(worker.member_id)
    return holders
