"""ACLs: which principal may do what with which resources. This has no I/O; ``acl_store.py`` keeps them."""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

ANY: Final = 1
"""In a filter: all resource types, pattern types, operations or permissions."""
EVERYTHING: Final = "*"
"""The name of all resources of a type, and the host that stands for all hosts."""
EVERYBODY: Final = "User:*"
CLUSTER_NAME: Final = "kafka-cluster"


class ResourceType(enum.IntEnum):
    """What an ACL can be for, numbered as in requests."""

    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(enum.IntEnum):
    """How a pattern names resources."""

    MATCH = 2
    """In a filter: all patterns that include a resource."""
    LITERAL = 3
    PREFIXED = 4


class Operation(enum.IntEnum):
    """What a client may do with a resource."""

    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    """What brokers ask of each other."""
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14


OPERATIONS: Final = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DESCRIBE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.GROUP: (
        Operation.READ,
        Operation.DESCRIBE,
        Operation.DELETE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.CLUSTER_ACTION,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
        Operation.ALTER,
        Operation.DESCRIBE,
    ),
    ResourceType.TRANSACTIONAL_ID: (Operation.DESCRIBE, Operation.WRITE),
    ResourceType.DELEGATION_TOKEN: (Operation.DESCRIBE,),
    ResourceType.USER: (Operation.CREATE_TOKENS, Operation.DESCRIBE_TOKENS),
}
"""The operations that each type of resource has."""


class Permission(enum.IntEnum):
    """What an entry says about an operation."""

    DENY = 2
    ALLOW = 3


def title(value: enum.IntEnum) -> str:
    """The name as znodes and the log have it, such as ``TransactionalId``."""
    return value.name.title().replace("_", "")


class Entry(NamedTuple):
    """One ACL: it allows or denies an operation."""

    principal: str
    host: str
    operation: Operation
    permission: Permission


class Pattern(NamedTuple):
    """The resources that entries are for."""

    resource_type: ResourceType
    name: str
    pattern_type: PatternType = PatternType.LITERAL

    def includes(self, name: str) -> bool:
        """Whether a resource of this type is meant."""
        if self.pattern_type == PatternType.PREFIXED:
            return name.startswith(self.name)
        return self.name in (name, EVERYTHING)


CLUSTER_PATTERNS: Final = (
    Pattern(ResourceType.CLUSTER, CLUSTER_NAME),
    Pattern(ResourceType.CLUSTER, EVERYTHING),
    *(Pattern(ResourceType.CLUSTER, CLUSTER_NAME[: end + 1], PatternType.PREFIXED) for end in range(len(CLUSTER_NAME))),
)
"""All patterns that match the cluster."""


class Filter(NamedTuple):
    """Which entries a client asks for. None and :data:`ANY` stand for all."""

    resource_type: int = ANY
    name: str | None = None
    pattern_type: int = ANY
    principal: str | None = None
    host: str | None = None
    operation: int = ANY
    permission: int = ANY

    def takes(self, pattern: Pattern) -> bool:
        """Whether entries of a pattern may be wanted."""
        if self.resource_type not in (ANY, pattern.resource_type):
            return False
        if self.pattern_type not in (ANY, PatternType.MATCH, pattern.pattern_type):
            return False
        if self.name is None:
            return True
        return pattern.includes(self.name) if self.pattern_type == PatternType.MATCH else self.name == pattern.name

    def wants(self, entry: Entry) -> bool:
        """Whether an entry of such a pattern is wanted."""
        return (
            self.principal in (None, entry.principal)
            and self.host in (None, entry.host)
            and self.operation in (ANY, entry.operation)
            and self.permission in (ANY, entry.permission)
        )


class AclTable:
    """The entries of a cluster by their patterns."""

    def __init__(self, *, is_loaded: bool = True) -> None:
        self.is_loaded = is_loaded
        """False until the table has all stored ACLs."""
        self.version = 0
        """Grows with every change."""
        self._entries: dict[Pattern, tuple[Entry, ...]] = {}
        self._listeners: list[Callable[[], object]] = []
        self._prefix_lengths: dict[ResourceType, set[int]] | None = None
        """How long the names of prefixed patterns are, by type; None after a change."""

    def replace(self, pattern: Pattern, entries: tuple[Entry, ...]) -> None:
        """Replace all entries of a pattern."""
        if entries == self[pattern]:
            return
        if entries:
            self._entries[pattern] = entries
        else:
            del self._entries[pattern]
        self._changed()

    def mark_loaded(self) -> None:
        """The table now has all stored ACLs."""
        self.is_loaded = True
        self._changed()

    def _changed(self) -> None:
        self.version += 1
        self._prefix_lengths = None
        for listener in self._listeners:
            listener()

    def on_change(self, listener: Callable[[], object]) -> None:
        """Call ``listener`` after each change."""
        self._listeners.append(listener)

    def __getitem__(self, pattern: Pattern) -> tuple[Entry, ...]:
        return self._entries.get(pattern, ())

    def items(self) -> Iterator[tuple[Pattern, tuple[Entry, ...]]]:
        """Every pattern with its entries."""
        return iter(self._entries.items())

    def of(self, resource_type: ResourceType, name: str) -> list[Entry]:
        """The entries of all patterns that include a resource."""
        if self._prefix_lengths is None:
            self._prefix_lengths = {each: set() for each in ResourceType}
            for pattern in self._entries:
                if pattern.pattern_type == PatternType.PREFIXED:
                    self._prefix_lengths[pattern.resource_type].add(len(pattern.name))
        found = [*self[Pattern(resource_type, EVERYTHING)], *self[Pattern(resource_type, name)]]
        for length in self._prefix_lengths[resource_type]:
            if length <= len(name):
                found += self[Pattern(resource_type, name[:length], PatternType.PREFIXED)]
        return found

    def find(self, wanted: Filter) -> Iterator[tuple[Pattern, Entry]]:
        """The entries that a filter takes."""
        for pattern, entries in self._entries.items():
            if wanted.takes(pattern):
                yield from ((pattern, entry) for entry in entries if wanted.wants(entry))
