"""Recipes: what applications build with a coordination service.

A module is loaded when a name of it is first used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.client.kazoo_hints import refuse_name
from corral.lazy import exported, load

if TYPE_CHECKING:
    from corral.recipes.balancing import Balancer as Balancer
    from corral.recipes.balancing import Load as Load
    from corral.recipes.balancing import NobodyThereError as NobodyThereError
    from corral.recipes.balancing import Policy as Policy
    from corral.recipes.barrier import Barrier as Barrier
    from corral.recipes.barrier import DoubleBarrier as DoubleBarrier
    from corral.recipes.codecs import Codec as Codec
    from corral.recipes.codecs import DataclassCodec as DataclassCodec
    from corral.recipes.codecs import JsonCodec as JsonCodec
    from corral.recipes.configuration import Configuration as Configuration
    from corral.recipes.configuration import ConfigurationChange as ConfigurationChange
    from corral.recipes.configuration import ConfigurationChangeKind as ConfigurationChangeKind
    from corral.recipes.configuration import InvalidConfigurationError as InvalidConfigurationError
    from corral.recipes.configuration import Revision as Revision
    from corral.recipes.counter import AtomicBytes as AtomicBytes
    from corral.recipes.counter import AtomicFloat as AtomicFloat
    from corral.recipes.counter import AtomicValue as AtomicValue
    from corral.recipes.counter import Change as Change
    from corral.recipes.counter import Counter as Counter
    from corral.recipes.counter import Layout as Layout
    from corral.recipes.counter import Reading as Reading
    from corral.recipes.election import Election as Election
    from corral.recipes.election import LeaderLatch as LeaderLatch
    from corral.recipes.locks.lease import Lease as Lease
    from corral.recipes.locks.lock import Lock as Lock
    from corral.recipes.locks.queue_of_claims import CURATOR as CURATOR
    from corral.recipes.locks.queue_of_claims import KAZOO as KAZOO
    from corral.recipes.locks.queue_of_claims import Dialect as Dialect
    from corral.recipes.locks.read_write_lock import ReadLock as ReadLock
    from corral.recipes.locks.read_write_lock import ReadWriteLock as ReadWriteLock
    from corral.recipes.locks.read_write_lock import WriteLock as WriteLock
    from corral.recipes.locks.semaphore import Semaphore as Semaphore
    from corral.recipes.membership import Member as Member
    from corral.recipes.membership import MemberEvent as MemberEvent
    from corral.recipes.membership import MemberEventKind as MemberEventKind
    from corral.recipes.membership import Members as Members
    from corral.recipes.membership import Registration as Registration
    from corral.recipes.naming import Names as Names
    from corral.recipes.notification import Listener as Listener
    from corral.recipes.notification import Notice as Notice
    from corral.recipes.notification import notify as notify
    from corral.recipes.ownership import Held as Held
    from corral.recipes.ownership import OwnershipLostError as OwnershipLostError
    from corral.recipes.pubsub import Message as Message
    from corral.recipes.pubsub import Missed as Missed
    from corral.recipes.pubsub import Subscription as Subscription
    from corral.recipes.pubsub import Topic as Topic
    from corral.recipes.queues.delay_queue import DelayQueue as DelayQueue
    from corral.recipes.queues.locking_queue import ClaimedItem as ClaimedItem
    from corral.recipes.queues.locking_queue import LockingQueue as LockingQueue
    from corral.recipes.queues.queue import PriorityQueue as PriorityQueue
    from corral.recipes.queues.queue import Queue as Queue
    from corral.recipes.unique_ids import UniqueIds as UniqueIds
    from corral.recipes.workers.cold_standby import ColdStandby as ColdStandby
    from corral.recipes.workers.dispatch import Answer as Answer
    from corral.recipes.workers.dispatch import AnswerState as AnswerState
    from corral.recipes.workers.dispatch import Command as Command
    from corral.recipes.workers.dispatch import CommandReceiver as CommandReceiver
    from corral.recipes.workers.dispatch import Console as Console
    from corral.recipes.workers.dispatch import SentCommand as SentCommand
    from corral.recipes.workers.execution import Execution as Execution
    from corral.recipes.workers.progress import Progress as Progress
    from corral.recipes.workers.progress import ProgressBoard as ProgressBoard
    from corral.recipes.workers.progress import ProgressReporter as ProgressReporter
    from corral.recipes.workers.progress import Report as Report
    from corral.recipes.workers.progress import ReportEvent as ReportEvent
    from corral.recipes.workers.standby import HotStandby as HotStandby
    from corral.recipes.workers.standby import Instance as Instance
    from corral.recipes.workers.standby import InstanceState as InstanceState
    from corral.recipes.workers.standby import instances as instances
    from corral.recipes.workers.standby import register_task as register_task

NAMES = {
    "corral.recipes.balancing": ("Balancer", "Load", "NobodyThereError", "Policy"),
    "corral.recipes.barrier": ("Barrier", "DoubleBarrier"),
    "corral.recipes.codecs": ("Codec", "DataclassCodec", "JsonCodec"),
    "corral.recipes.workers.cold_standby": ("ColdStandby",),
    "corral.recipes.configuration": (
        "Configuration",
        "ConfigurationChange",
        "ConfigurationChangeKind",
        "InvalidConfigurationError",
        "Revision",
    ),
    "corral.recipes.counter": ("AtomicBytes", "AtomicFloat", "AtomicValue", "Change", "Counter", "Layout", "Reading"),
    "corral.recipes.queues.delay_queue": ("DelayQueue",),
    "corral.recipes.workers.dispatch": (
        "Answer",
        "AnswerState",
        "Command",
        "CommandReceiver",
        "Console",
        "SentCommand",
    ),
    "corral.recipes.election": ("Election", "LeaderLatch"),
    "corral.recipes.workers.execution": ("Execution",),
    "corral.recipes.locks.lease": ("Lease",),
    "corral.recipes.locks.lock": ("Lock",),
    "corral.recipes.queues.locking_queue": ("ClaimedItem", "LockingQueue"),
    "corral.recipes.membership": ("Member", "MemberEvent", "MemberEventKind", "Members", "Registration"),
    "corral.recipes.naming": ("Names",),
    "corral.recipes.notification": ("Listener", "Notice", "notify"),
    "corral.recipes.ownership": ("Held", "OwnershipLostError"),
    "corral.recipes.workers.progress": ("Progress", "ProgressBoard", "ProgressReporter", "Report", "ReportEvent"),
    "corral.recipes.pubsub": ("Message", "Missed", "Subscription", "Topic"),
    "corral.recipes.queues.queue": ("PriorityQueue", "Queue"),
    "corral.recipes.locks.queue_of_claims": ("CURATOR", "Dialect", "KAZOO"),
    "corral.recipes.locks.read_write_lock": ("ReadLock", "ReadWriteLock", "WriteLock"),
    "corral.recipes.locks.semaphore": ("Semaphore",),
    "corral.recipes.workers.standby": ("HotStandby", "Instance", "InstanceState", "instances", "register_task"),
    "corral.recipes.unique_ids": ("UniqueIds",),
}
"""The names of each module."""

__all__ = exported(NAMES)  # noqa: PLE0605


def __getattr__(name: str) -> Any:
    if name not in __all__:
        refuse_name(__name__, name)
    return load(__name__, NAMES, name)


def __dir__() -> list[str]:
    return __all__
