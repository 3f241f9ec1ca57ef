"""Changes the ACLs of a cluster's existing znodes, as Kafka's zookeeper-security-migration.sh does."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from corral import client
from corral.client import OPEN, Acl, Client
from corral.client.session.addresses import parse_hosts
from corral.jute.paths import ZOOKEEPER
from corral.kafka.security.znode_acls import BROKER_TREES, broker_acl, read_acls, walk_acls, world_permissions
from corral.ops.errors import OpsError
from corral.ops.reporter import counted
from corral.system import timeouts

if TYPE_CHECKING:
    from corral.client.results import AccessList
    from corral.kafka.server.config import BrokerConfig
    from corral.ops.reporter import Reporter

TOOL_TREES: Final = ("/mysql_replicator", "/corral_move")
"""The top-level znodes of ``corral replicator`` and ``corral move``."""
_PATHS_SHOWN: Final = 5
_WORLD: Final = ("world", "anyone")
Rule = Callable[[str, Sequence[Acl]], Sequence[Acl]]
"""Returns the ACL that a znode must get, from its path and its current ACL."""


@dataclass(frozen=True)
class Policy:
    """The ACLs that the znodes must get."""

    chroot: str
    brokers: tuple[Acl, ...]
    """The identities of the brokers, with all permissions."""
    others: tuple[Acl, ...]
    """Further identities for the znodes that the brokers share with other programs."""
    is_private: bool
    is_opening: bool

    def of_brokers(self, path: str, _: Sequence[Acl]) -> Sequence[Acl]:
        """The old ACL is replaced as a whole: anybody may have changed it while the znode was open."""
        if self.is_opening:
            return OPEN
        return broker_acl(path.removeprefix(self.chroot) or "/", is_private=self.is_private, owners=self.brokers)

    def of_shared(self, _: str, acl: Sequence[Acl]) -> Sequence[Acl]:
        """The permissions of ``world:anyone`` go to the brokers and the others, or back. Other entries stay."""
        granted: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        for entry in acl:
            granted[entry.scheme, entry.id].update(entry.permissions)
        owners = [(entry.scheme, entry.id) for entry in (*self.brokers, *self.others)]
        if self.is_opening:
            for owner in owners:
                granted[_WORLD] |= granted.pop(owner, set())
        else:
            # After an earlier run the brokers have what the world had, so that --allow can come later.
            moved = granted[_WORLD].union(*(granted[entry.scheme, entry.id] for entry in self.brokers))
            granted[_WORLD] &= set() if self.is_private else {"r"}
            if not moved <= granted[_WORLD]:
                for owner in owners:
                    granted[owner] |= moved
        return [
            Acl(*identity, "".join(sorted(letters, key="cdrwa".index)))
            for identity, letters in granted.items()
            if letters
        ]


@dataclass
class Migration:
    """Sets ACLs, and records the outcome."""

    reporter: Reporter
    zookeeper: Client
    is_dry_run: bool
    changed: int = 0
    refused: set[str] = field(default_factory=set)
    identities: set[tuple[str, str]] = field(default_factory=set)
    """All that the resulting ACLs name."""

    async def apply_to_znodes(self, paths: Sequence[str], rule: Rule) -> None:
        """Change some znodes, without their children."""
        await self._apply(await read_acls(self.zookeeper, paths), rule)

    async def apply_to_trees(self, tops: Sequence[str], rule: Rule) -> None:
        """Change whole subtrees, parents first."""
        async for acls in walk_acls(self.zookeeper, tops):
            await self._apply(acls, rule)

    async def _apply(self, acls: Mapping[str, AccessList | None], rule: Rule) -> None:
        await asyncio.gather(*[self._change(path, current, rule) for path, current in acls.items()])

    async def _change(self, path: str, current: AccessList | None, rule: Rule) -> None:
        if current is None:
            self.refused.add(path)
            return
        acl = rule(path, current.acl)
        self.identities.update((entry.scheme, entry.id) for entry in acl)
        if set(acl) == set(current.acl):
            return
        if self.is_dry_run:
            self.reporter.info(f"{path}: {' '.join(map(str, acl))}")
        else:
            try:
                await self.zookeeper.persist(lambda: self.zookeeper.set_acl(path, acl))
            except client.NoNodeError:
                return
            except client.NoAuthError:
                self.refused.add(path)
                return
        self.changed += 1


async def migrate_acls(
    reporter: Reporter,
    config: BrokerConfig,
    client_configuration: Path | None,
    paths: Sequence[str],
    others: tuple[Acl, ...],
    *,
    brokers_only: bool,
    is_opening: bool,
    dry_run: bool,
) -> bool:
    """Close or open the znodes. Returns whether all were changed. The arguments are the options of the command."""
    if config.node is not None:
        raise OpsError("the znodes of Kafka 4 nodes need no ACLs: the controller listener's TLS and SASL protect them")
    servers, chroot = parse_hosts(config.zookeeper.zookeeper_connect)
    own = config.zookeeper_client.properties(config.texts)
    brokers = await _broker_identities(config)
    if not brokers and not is_opening:
        raise OpsError(
            "ZooKeeper knows no identity of the broker. Give it a certificate or a login in its server.properties"
        )
    policy = Policy(chroot, brokers, others, config.zookeeper_client.is_private, is_opening)
    async with client.connect(
        ",".join(map(str, servers)), connect_timeout=timeouts.connect_s(), properties=client_configuration or own
    ) as admin:
        migration = Migration(reporter, admin, dry_run)
        await _migrate(migration, policy, paths, brokers_only=brokers_only)
        await _report(migration, policy)
    return not migration.refused


async def _broker_identities(config: BrokerConfig) -> tuple[Acl, ...]:
    """What ``auth`` stands for in the ACLs that the broker writes."""
    properties = config.zookeeper_client.properties(config.texts)
    address = config.zookeeper.zookeeper_connect
    async with client.connect(address, connect_timeout=timeouts.connect_s(), properties=properties) as broker:
        return tuple(Acl(scheme, name) for scheme, name in await broker.who_am_i() if scheme not in ("ip", "super"))


async def _migrate(migration: Migration, policy: Policy, paths: Sequence[str], *, brokers_only: bool) -> None:
    chroot = policy.chroot
    for path in (chroot or "/", *paths):
        # A mistyped path must not count as closed.
        await migration.zookeeper.get_acl(path)
    if not brokers_only:
        above = [str(parent) for parent in PurePosixPath(chroot).parents] if chroot else ["/"]
        await migration.apply_to_znodes(above, policy.of_shared)
    if chroot or brokers_only:
        await migration.apply_to_znodes([chroot or "/"], policy.of_shared)
    await migration.apply_to_trees([chroot + top for top in BROKER_TREES], policy.of_brokers)
    if not brokers_only:
        tools = {root + top for root in ("", chroot) for top in TOOL_TREES}
        await migration.apply_to_trees([ZOOKEEPER.decode(), *sorted(tools), *paths], policy.of_shared)


async def _report(migration: Migration, policy: Policy) -> None:
    """Report what was done, and what is still open."""
    verb = "opened" if policy.is_opening else "closed"
    migration.reporter.info(
        f"{counted(migration.changed, 'znode')} {'would be ' if migration.is_dry_run else ''}{verb}."
    )
    if migration.refused:
        migration.reporter.error(
            f"Error: no permission for {_some(sorted(migration.refused))}. Run the command again with "
            "--client-configuration and the settings of ZooKeeper's super user.",
        )
    if policy.is_opening or migration.is_dry_run or migration.refused:
        return
    names = sorted(f"{scheme}:{name}" for scheme, name in migration.identities if scheme != "world")
    migration.reporter.info(f"These identities have access: {'; '.join(names)}")
    if not policy.is_private:
        migration.reporter.info(
            "Every client can still read most znodes. To prevent that, set zookeeper.acl.private=true."
        )
    zookeeper = migration.zookeeper
    for root in sorted({"", policy.chroot}):
        try:
            tops = [f"{root}/{name}" for name in await zookeeper.get_children(root or "/")]
        except client.NoAuthError:
            continue
        acls = await read_acls(zookeeper, [top for top in sorted(tops) if top != f"{policy.chroot}/consumers"])
        if exposed := [path for path, acl in acls.items() if acl and world_permissions(acl.acl) - {"r"}]:
            migration.reporter.error(f"Warning: every client can still change {_some(exposed)}; see --path.")


def _some(paths: Sequence[str]) -> str:
    rest = len(paths) - _PATHS_SHOWN
    return ", ".join(paths[:_PATHS_SHOWN]) + (f" and {rest} more" if rest > 0 else "")
