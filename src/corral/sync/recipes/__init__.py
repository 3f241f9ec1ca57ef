"""The blocking twins of :mod:`corral.recipes`. A module is loaded when a name of it is first used.

Written by tools/blocking.py: change the original, not this file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.client.kazoo_hints import refuse_name
from corral.lazy import exported, load

if TYPE_CHECKING:
    from corral.recipes.balancing import Load as Load
    from corral.recipes.balancing import NobodyThereError as NobodyThereError
    from corral.recipes.balancing import Policy as Policy
    from corral.recipes.codecs import Codec as Codec
    from corral.recipes.codecs import DataclassCodec as DataclassCodec
    from corral.recipes.codecs import JsonCodec as JsonCodec
    from corral.recipes.configuration import ConfigurationChange as ConfigurationChange
    from corral.recipes.configuration import ConfigurationChangeKind as ConfigurationChangeKind
    from corral.recipes.configuration import InvalidConfigurationError as InvalidConfigurationError
    from corral.recipes.configuration import Revision as Revision
    from corral.recipes.counter import Change as Change
    from corral.recipes.counter import Layout as Layout
    from corral.recipes.counter import Reading as Reading
    from corral.recipes.locks.queue_of_claims import CURATOR as CURATOR
    from corral.recipes.locks.queue_of_claims import KAZOO as KAZOO
    from corral.recipes.locks.queue_of_claims import Dialect as Dialect
    from corral.recipes.membership import Member as Member
    from corral.recipes.membership import MemberEvent as MemberEvent
    from corral.recipes.membership import MemberEventKind as MemberEventKind
    from corral.recipes.notification import Notice as Notice
    from corral.recipes.ownership import OwnershipLostError as OwnershipLostError
    from corral.recipes.pubsub import Message as Message
    from corral.recipes.pubsub import Missed as Missed
    from corral.recipes.workers.dispatch import Answer as Answer
    from corral.recipes.workers.dispatch import AnswerState as AnswerState
    from corral.recipes.workers.dispatch import Command as Command
    from corral.recipes.workers.progress import Progress as Progress
    from corral.recipes.workers.progress import Report as Report
    from corral.recipes.workers.progress import ReportEvent as ReportEvent
    from corral.recipes.workers.standby import Instance as Instance
    from corral.recipes.workers.standby import InstanceState as InstanceState
    from corral.sync.recipes.balancing import Balancer as Balancer
    from corral.sync.recipes.barrier import Barrier as Barrier
    from corral.sync.recipes.barrier import DoubleBarrier as DoubleBarrier
    from corral.sync.recipes.configuration import Configuration as Configuration
    from corral.sync.recipes.counter import AtomicBytes as AtomicBytes
    from corral.sync.recipes.counter import AtomicFloat as AtomicFloat
    from corral.sync.recipes.counter import AtomicValue as AtomicValue
    from corral.sync.recipes.counter import Counter as Counter
    from corral.sync.recipes.election import Election as Election
    from corral.sync.recipes.election import LeaderLatch as LeaderLatch
    from corral.sync.recipes.locks.lease import Lease as Lease
    from corral.sync.recipes.locks.lock import Lock as Lock
    from corral.sync.recipes.locks.read_write_lock import ReadLock as ReadLock
    from corral.sync.recipes.locks.read_write_lock import ReadWriteLock as ReadWriteLock
    from corral.sync.recipes.locks.read_write_lock import WriteLock as WriteLock
    from corral.sync.recipes.locks.semaphore import Semaphore as Semaphore
    from corral.sync.recipes.membership import Members as Members
    from corral.sync.recipes.membership import Registration as Registration
    from corral.sync.recipes.naming import Names as Names
    from corral.sync.recipes.notification import Listener as Listener
    from corral.sync.recipes.notification import notify as notify
    from corral.sync.recipes.ownership import Held as Held
    from corral.sync.recipes.pubsub import Subscription as Subscription
    from corral.sync.recipes.pubsub import Topic as Topic
    from corral.sync.recipes.queues.delay_queue import DelayQueue as DelayQueue
    from corral.sync.recipes.queues.locking_queue import ClaimedItem as ClaimedItem
    from corral.sync.recipes.queues.locking_queue import LockingQueue as LockingQueue
    from corral.sync.recipes.queues.queue import PriorityQueue as PriorityQueue
    from corral.sync.recipes.queues.queue import Queue as Queue
    from corral.sync.recipes.unique_ids import UniqueIds as UniqueIds
    from corral.sync.recipes.workers.cold_standby import ColdStandby as ColdStandby
    from corral.sync.recipes.workers.dispatch import CommandReceiver as CommandReceiver
    from corral.sync.recipes.workers.dispatch import Console as Console
    from corral.sync.recipes.workers.dispatch import SentCommand as SentCommand
    from corral.sync.recipes.workers.execution import Execution as Execution
    from corral.sync.recipes.workers.progress import ProgressBoard as ProgressBoard
    from corral.sync.recipes.workers.progress import ProgressReporter as ProgressReporter
    from corral.sync.recipes.workers.standby import HotStandby as HotStandby
    from corral.sync.recipes.workers.standby import instances as instances
    from corral.sync.recipes.workers.standby import register_task as register_task

NAMES = {
    "corral.recipes.balancing": ("Load", "NobodyThereError", "Policy"),
    "corral.recipes.codecs": ("Codec", "DataclassCodec", "JsonCodec"),
    "corral.recipes.configuration": (
        "ConfigurationChange",
        "ConfigurationChangeKind",
        "InvalidConfigurationError",
        "Revision",
    ),
    "corral.recipes.counter": ("Change", "Layout", "Reading"),
    "corral.recipes.locks.queue_of_claims": ("CURATOR", "Dialect", "KAZOO"),
    "corral.recipes.membership": ("Member", "MemberEvent", "MemberEventKind"),
    "corral.recipes.notification": ("Notice",),
    "corral.recipes.ownership": ("OwnershipLostError",),
    "corral.recipes.pubsub": ("Message", "Missed"),
    "corral.recipes.workers.dispatch": ("Answer", "AnswerState", "Command"),
    "corral.recipes.workers.progress": ("Progress", "Report", "ReportEvent"),
    "corral.recipes.workers.standby": ("Instance", "InstanceState"),
    "corral.sync.recipes.balancing": ("Balancer",),
    "corral.sync.recipes.barrier": ("Barrier", "DoubleBarrier"),
    "corral.sync.recipes.configuration": ("Configuration",),
    "corral.sync.recipes.counter": ("AtomicBytes", "AtomicFloat", "AtomicValue", "Counter"),
    "corral.sync.recipes.election": ("Election", "LeaderLatch"),
    "corral.sync.recipes.locks.lease": ("Lease",),
    "corral.sync.recipes.locks.lock": ("Lock",),
    "corral.sync.recipes.locks.read_write_lock": ("ReadLock", "ReadWriteLock", "WriteLock"),
    "corral.sync.recipes.locks.semaphore": ("Semaphore",),
    "corral.sync.recipes.membership": ("Members", "Registration"),
    "corral.sync.recipes.naming": ("Names",),
    "corral.sync.recipes.notification": ("Listener", "notify"),
    "corral.sync.recipes.ownership": ("Held",),
    "corral.sync.recipes.pubsub": ("Subscription", "Topic"),
    "corral.sync.recipes.queues.delay_queue": ("DelayQueue",),
    "corral.sync.recipes.queues.locking_queue": ("ClaimedItem", "LockingQueue"),
    "corral.sync.recipes.queues.queue": ("PriorityQueue", "Queue"),
    "corral.sync.recipes.unique_ids": ("UniqueIds",),
    "corral.sync.recipes.workers.cold_standby": ("ColdStandby",),
    "corral.sync.recipes.workers.dispatch": ("CommandReceiver", "Console", "SentCommand"),
    "corral.sync.recipes.workers.execution": ("Execution",),
    "corral.sync.recipes.workers.progress": ("ProgressBoard", "ProgressReporter"),
    "corral.sync.recipes.workers.standby": ("HotStandby", "instances", "register_task"),
}
"""The names of each module."""

__all__ = exported(NAMES)  # noqa: PLE0605


def __getattr__(name: str) -> Any:
    if name not in __all__:
        refuse_name(__name__, name)
    return load(__name__, NAMES, name)


def __dir__() -> list[str]:
    return __all__
