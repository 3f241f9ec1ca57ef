"""Checks whether clients of ZooKeeper can bypass the authorizer of the brokers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral import client
from corral.kafka.security.znode_acls import BROKER_TREES, is_exposed, read_acls, walk_acls
from corral.ops.doctor.findings import Finding, advice, warning
from corral.system import timeouts
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from corral.kafka.server.config import BrokerConfig


async def check_znode_acls(config: BrokerConfig) -> list[Finding]:
    """Compare the ACL of each znode of the brokers with what the settings promise."""
    security = config.zookeeper_client
    consequence = "every client of ZooKeeper can bypass the ACLs of Kafka, for example to delete topics"
    remedy = (
        "run `corral secure-znodes PROPERTIES --client-configuration SUPER_USER_FILE`; see docs/operations/securing.md"
    )
    findings = []
    if not security.sets_acl:
        remedy = f"set zookeeper.set.acl=true, restart the brokers, and {remedy}"
        findings.append(warning("the broker has an authorizer, but creates open znodes", consequence, remedy))
    elif not security.is_private:
        findings.append(
            advice(
                "every client of ZooKeeper can read most znodes of the brokers",
                "it sees the names and settings of all topics, and all ACLs",
                f"set zookeeper.acl.private=true, restart the brokers, and {remedy}",
            )
        )
    address, properties = config.zookeeper.zookeeper_connect, security.properties(config.texts)
    try:
        async with client.connect(address, connect_timeout=timeouts.query_s(), properties=properties) as zookeeper:
            acls = await read_acls(zookeeper, ["/"])
            async for batch in walk_acls(zookeeper, BROKER_TREES):
                acls |= batch
    except (client.KeeperError, OSError, TimeoutError, ConfigError) as problem:
        text = f"the ACLs of the znodes cannot be read: {problem}"
        return [*findings, warning(text, "open znodes are not in this list", "check the connection to ZooKeeper")]
    exposed = [path for path, acl in acls.items() if acl and is_exposed(path, acl.acl, is_private=security.is_private)]
    if exposed:
        text = f"znodes of the brokers are open: {len(exposed)}, such as {', '.join(sorted(exposed)[:3])}"
        findings.append(warning(text, consequence, remedy))
    if unreadable := sorted(path for path, acl in acls.items() if acl is None):
        findings.append(
            warning(
                f"this broker may not read its znodes: {len(unreadable)}, such as {unreadable[0]}",
                "the broker fails, or works with a part of the cluster's data",
                f"give all brokers the same identity at ZooKeeper, and {remedy}",
            )
        )
    return findings
