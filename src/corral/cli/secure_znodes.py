"""``corral secure-znodes``: change the ACLs of existing znodes, as Kafka's zookeeper-security-migration.sh does."""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Final

import click

from corral import client
from corral.client import OPEN, Acl, Client
from corral.client.addresses import parse_hosts
from corral.client.results import AccessList
from corral.jute.paths import ZOOKEEPER
from corral.kafka.security.znode_acls import BROKER_TREES, broker_acl, read_acls, walk_acls, world_permissions
from corral.kafka.server.config import BrokerConfig
from corral.ops.processes.broker_arguments import BrokerRequest
from corral.system.settings.errors import ConfigError

TOOL_TREES: Final = ("/mysql_replicator", "/corral_move")
"""The top-level znodes of ``corral replicator`` and ``corral move``."""

_CONNECT_S: Final = 10.0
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
            click.echo(f"{path}: {' '.join(map(str, acl))}")
        else:
            try:
                await self.zookeeper.persist(lambda: self.zookeeper.set_acl(path, acl))
            except client.NoNodeError:
                return
            except client.NoAuthError:
                self.refused.add(path)
                return
        self.changed += 1


def _parse_identities(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[Acl, ...]:
    identities = [text.partition(":") for text in texts]
    if not all(name and scheme not in ("", "world", "auth") for scheme, _, name in identities):
        raise click.BadParameter("write SCHEME:ID as `corral shell whoami` shows them, such as x509:CN=app,O=Corral")
    return tuple(Acl(scheme, name) for scheme, _, name in identities)


@click.command("secure-znodes")
@click.argument("properties", metavar="SERVER_PROPERTIES", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--client-configuration",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Settings of ZooKeeper's super user, who then makes the changes.  [default: those of the broker]",
)
@click.option("--path", "paths", multiple=True, metavar="PATH", help="Also close this subtree of another application.")
@click.option(
    "--allow",
    "others",
    multiple=True,
    metavar="SCHEME:ID",
    callback=_parse_identities,
    help="Another identity that keeps its access to the znodes that are not the brokers' own.",
)
@click.option("--brokers-only", is_flag=True, help="Change only the brokers' znodes and their chroot.")
@click.option("--open", "is_opening", is_flag=True, help="The way back: open the znodes to every client again.")
@click.option("--dry-run", is_flag=True, help="Only print the ACLs that would be set.")
def secure_znodes(
    properties: Path,
    client_configuration: Path | None,
    paths: tuple[str, ...],
    others: tuple[Acl, ...],
    brokers_only: bool,
    is_opening: bool,
    dry_run: bool,
) -> None:
    """Close the existing znodes of a cluster to all clients but its brokers.

    The brokers' znodes get the ACLs that zookeeper.set.acl and zookeeper.acl.private in SERVER_PROPERTIES give new
    ones. Restart all brokers with these settings first. The root, /zookeeper, and the znodes of the replicator and the
    mover are closed, too. Brokers and clients can go on working, and the command can be repeated.

    The exit status is 1 if a znode could not be changed.
    """
    config = BrokerRequest(properties).read().config
    if not is_opening and not config.zookeeper_client.sets_acl:
        raise click.ClickException(
            f"{properties} lacks zookeeper.set.acl=true, so new znodes would be open. Add it and restart the brokers"
        )
    if brokers_only and (paths or others):
        raise click.UsageError("--brokers-only cannot be combined with --path or --allow")

    async def run() -> bool:
        address = config.zookeeper.zookeeper_connect
        chroot = parse_hosts(address)[1]
        own = config.zookeeper_client.properties(config.texts)
        servers = ",".join(place.partition("/")[0] for place in address.split(","))
        brokers = await _broker_identities(config)
        if not brokers and not is_opening:
            raise click.ClickException(
                f"ZooKeeper knows no identity of the broker. Give it a certificate or a login in {properties}"
            )
        policy = Policy(chroot, brokers, others, config.zookeeper_client.is_private, is_opening)
        async with client.connect(servers, connect_timeout=_CONNECT_S, properties=client_configuration or own) as admin:
            migration = Migration(admin, dry_run)
            await _migrate(migration, policy, paths, brokers_only=brokers_only)
            await _report(migration, policy)
        return not migration.refused

    try:
        is_complete = asyncio.run(run())
    except (client.KeeperError, ConfigError, OSError, ValueError) as error:
        raise click.ClickException(f"the ACLs were not all changed: {error}") from error
    sys.exit(0 if is_complete else 1)


async def _broker_identities(config: BrokerConfig) -> tuple[Acl, ...]:
    """What ``auth`` stands for in the ACLs that the broker writes."""
    properties = config.zookeeper_client.properties(config.texts)
    address = config.zookeeper.zookeeper_connect
    async with client.connect(address, connect_timeout=_CONNECT_S, properties=properties) as broker:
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
    """Print what was done, and what is still open."""
    verb = "opened" if policy.is_opening else "closed"
    noun = "znode" if migration.changed == 1 else "znodes"
    click.echo(f"{migration.changed} {noun} {'would be ' if migration.is_dry_run else ''}{verb}.")
    if migration.refused:
        click.echo(
            f"Error: no permission for {_some(sorted(migration.refused))}. Run the command again with "
            "--client-configuration and the settings of ZooKeeper's super user.",
            err=True,
        )
    if policy.is_opening or migration.is_dry_run or migration.refused:
        return
    names = sorted(f"{scheme}:{name}" for scheme, name in migration.identities if scheme != "world")
    click.echo(f"These identities have access: {'; '.join(names)}")
    if not policy.is_private:
        click.echo("Every client can still read most znodes. To prevent that, set zookeeper.acl.private=true.")
    zookeeper = migration.zookeeper
    for root in sorted({"", policy.chroot}):
        try:
            tops = [f"{root}/{name}" for name in await zookeeper.get_children(root or "/")]
        except client.NoAuthError:
            continue
        acls = await read_acls(zookeeper, [top for top in sorted(tops) if top != f"{policy.chroot}/consumers"])
        if exposed := [path for path, acl in acls.items() if acl and world_permissions(acl.acl) - {"r"}]:
            click.echo(f"Warning: every client can still change {_some(exposed)}; see --path.", err=True)


def _some(paths: Sequence[str]) -> str:
    rest = len(paths) - _PATHS_SHOWN
    return ", ".join(paths[:_PATHS_SHOWN]) + (f" and {rest} more" if rest > 0 else "")
