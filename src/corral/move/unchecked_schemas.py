"""Remembers the schema ids that were copied while the target had no registry in use, and compares them later.

A registry that starts there afterwards gives out the same ids, and no new record has to come for that to matter.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.move.state import state_of
from corral.registry.copying.checking import SchemaCheck
from corral.registry.copying.sightings import Use
from corral.registry.copying.topic import SchemasTopic, recheck

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from corral.kafka.copying.client import CopyClient
    from corral.kafka.copying.move_state import Entries

_UNCHECKED: Final = "unchecked-schema"


def unchecked_entries(source_id: str | None, uses: Iterable[Use], registry: str | None) -> Entries:
    """The state records for ids of the registry with this topic. None deletes them."""
    return {(_UNCHECKED, source_id or "", use.topic, use.mention.hex()): registry for use in sorted(uses)}


def unchecked_uses(entries: Entries, source_id: str | None, topics: Container[str]) -> dict[Use, str]:
    """The stored uses of all moves from one cluster, each with the topic of its registry."""
    return {
        Use(topic, bytes.fromhex(mention)): registry
        for (topic, mention), registry in state_of(entries, _UNCHECKED, source_id or "").items()
        if topic in topics
    }


async def describe_unchecked(
    source: CopyClient, target: CopyClient, entries: Entries, topics: Container[str]
) -> list[str]:
    """A warning for each topic whose copies consumers may not be able to read. Raises ClientError, CopyError."""
    if not any(key[0] == _UNCHECKED for key in entries):
        return []
    uses, warnings = unchecked_uses(entries, (await source.retry(source.metadata)).cluster_id, topics), []
    for name in sorted({*uses.values()}):
        ours, theirs = SchemasTopic(source, name), SchemasTopic(target, name)
        await theirs.refresh()
        await ours.refresh()
        check = SchemaCheck(ours.schemas, theirs.schemas)
        warnings += (await recheck(source, check, [use for use in uses if uses[use] == name])).warnings
    return warnings
