"""Divides the topic partitions of a datasource among processes.

Membership only avoids wasted work. That each record counts once follows from the commits: one whose offsets are not
those of the table is refused. So a process may act on an outdated list, and no lock waits for a paused one.
"""

from __future__ import annotations

import os
import secrets
import socket
import zlib
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.partitions import TopicPartition

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from corral.sync import Client

ROOT: Final = "/corral_timeline"


class Share(NamedTuple):
    """The part of the work that one process does."""

    position: int
    """Among the members. The first one also merges and deletes files."""
    members: int

    def has(self, partition: TopicPartition) -> bool:
        topic, number = partition
        return (zlib.crc32(topic.encode()) + number) % self.members == self.position


EVERYTHING: Final = Share(0, 1)
NOTHING: Final = Share(-1, 1)


@contextmanager
def joining(zookeeper: Client, table_uuid: str, *, is_divisible: bool) -> Iterator[Callable[[], Share]]:
    """Be one of the processes that write a table. The function gives the current share, without a request.

    Work that is not divisible belongs to the oldest member, and the others stand by.
    """
    from corral.client import CREATOR, OPEN
    from corral.sync.recipes import Members, Registration

    group = f"{ROOT}/{table_uuid}"
    name = f"{socket.gethostname()}:{os.getpid()}:{secrets.token_hex(2)}"
    is_authenticated = any(identity.scheme != "ip" for identity in zookeeper.who_am_i())
    with (
        Registration(zookeeper, group, name, acl=CREATOR if is_authenticated else OPEN),
        Members(zookeeper, group) as members,
    ):

        def current() -> Share:
            names = [member.name for member in sorted(members, key=lambda member: member.zxid)]
            if name not in names:
                return NOTHING
            if is_divisible:
                return Share(names.index(name), len(names))
            return EVERYTHING if names[0] == name else NOTHING

        yield current
