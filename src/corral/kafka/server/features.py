"""How brokers and controllers list and change feature levels (KIP-584)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.client import KeeperError
from corral.kafka.metadata.features import EPOCH, FEATURES, level_in
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import (
    ApiVersion,
    ApiVersionsResponse,
    ApiVersionsSupportedFeatureKey,
    FinalizedFeatureKey,
    UpdatableFeatureResult,
    UpdateFeaturesResponse,
)

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from corral.kafka.metadata.features import FeatureLevels
    from corral.kafka.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest

_LEVEL_0_SINCE: Final = 4
_UPGRADE: Final = 1
_DOWNGRADES: Final = (2, 3)
"""Safe and unsafe. No downgrade deletes anything here."""


def list_versions(
    versions: Mapping[int, range], version: int, stored: Mapping[str, str], epoch: int = 0, pending: Container[str] = ()
) -> ApiVersionsResponse:
    """The response to ApiVersions in ``version``. The ``pending`` features are not in force, whatever is ``stored``."""
    return ApiVersionsResponse(
        api_keys=[
            ApiVersion(api_key=key, min_version=served[0], max_version=served[-1]) for key, served in versions.items()
        ],
        # Clients before version 4 take a range that begins at 0 for an error.
        supported_features=[
            ApiVersionsSupportedFeatureKey(name=name, min_version=feature.minimum, max_version=feature.maximum)
            for name, feature in FEATURES.items()
            if feature.minimum > 0 or version >= _LEVEL_0_SINCE
        ],
        finalized_features_epoch=epoch + level_in(stored, EPOCH),
        finalized_features=[
            FinalizedFeatureKey(name=name, min_version_level=level, max_version_level=level)
            for name in FEATURES
            if name not in pending and (level := level_in(stored, name))
        ],
    )


async def update_features(levels: FeatureLevels, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse:
    """Apply all updates or none, as Kafka does."""
    updates = request.feature_updates
    try:
        await levels.refresh()
        for update in updates:
            if problem := _problem(levels, update):
                text = f"Invalid update version {update.max_version_level} for feature {update.feature}. {problem}"
                return UpdateFeaturesResponse(error_code=ErrorCode.INVALID_UPDATE_VERSION, error_message=text)
        if not request.validate_only:
            await levels.change({update.feature: update.max_version_level for update in updates})
    except KeeperError as error:
        text = f"The levels may be unchanged: {type(error).__name__} {error}"
        return UpdateFeaturesResponse(error_code=ErrorCode.FEATURE_UPDATE_FAILED, error_message=text)
    results = [UpdatableFeatureResult(feature=update.feature, error_message=None) for update in updates]
    return UpdateFeaturesResponse(error_message=None, results=results)


def _problem(levels: FeatureLevels, update: FeatureUpdateKey) -> str | None:
    feature = FEATURES.get(update.feature)
    if feature is None:
        return "Corral does not have this feature."
    wanted, current = update.max_version_level, levels[update.feature]
    is_downgrade = update.allow_downgrade or update.upgrade_type in _DOWNGRADES
    if not feature.minimum <= wanted <= feature.maximum:
        return f"The supported levels are {feature.minimum} to {feature.maximum}."
    if not is_downgrade and update.upgrade_type != _UPGRADE:
        return f"The upgrade type {update.upgrade_type} is unknown."
    if wanted == current:
        return None
    if feature.why_fixed:
        return f"Its level is fixed at {current}, because {feature.why_fixed}."
    if is_downgrade != (wanted < current):
        return f"Its level is {current}, so this is {'an upgrade' if is_downgrade else 'a downgrade'}."
    return None
