"""The features of the cluster whose levels clients and tools look at (KIP-584).

Their levels are fixed. Kafka keeps them in the znode ``/feature``, but a broker of Apache Kafka 3.9 stops when it finds
one there that it does not know.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from corral.kafka.protocol.messages.cluster import (
    ApiVersion,
    ApiVersionsResponse,
    ApiVersionsSupportedFeatureKey,
    FinalizedFeatureKey,
)

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

_LEVEL_0_SINCE: Final = 4


class Feature(NamedTuple):
    """A feature with the levels that this broker supports, and the one that is in force."""

    name: str
    minimum: int
    maximum: int
    level: int


FEATURES: Final = (
    Feature("group.version", 0, 1, 1),
    Feature("share.version", 0, 2, 2),
    Feature("streams.version", 0, 1, 1),
    Feature("transaction.version", 0, 2, 2),
    # These describe KRaft's controllers, and change nothing here. `kafka-features.sh upgrade --release-version` names
    # them all, so they have the levels of Kafka 4.4.
    Feature("eligible.leader.replicas.version", 0, 1, 1),
    Feature("kraft.version", 0, 1, 1),
    Feature("metadata.version", 7, 33, 33),
)


def list_versions(
    versions: Mapping[int, range], version: int, features_epoch: int, pending: Container[str] = ()
) -> ApiVersionsResponse:
    """The response to ApiVersions in ``version``. The ``pending`` features are supported, but not in force."""
    return ApiVersionsResponse(
        api_keys=[
            ApiVersion(api_key=key, min_version=served[0], max_version=served[-1]) for key, served in versions.items()
        ],
        # Clients before version 4 take a range that begins at 0 for an error.
        supported_features=[
            ApiVersionsSupportedFeatureKey(name=each.name, min_version=each.minimum, max_version=each.maximum)
            for each in FEATURES
            if each.minimum > 0 or version >= _LEVEL_0_SINCE
        ],
        finalized_features_epoch=features_epoch,
        finalized_features=[
            FinalizedFeatureKey(name=each.name, min_version_level=each.level, max_version_level=each.level)
            for each in FEATURES
            if each.name not in pending
        ],
    )
