"""ApiVersions, the first request of a connection, and the features that it lists."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from corral.kafka.metadata.peer_features import NEW_TRANSACTIONS
from corral.kafka.protocol.errors import ErrorCode
from corral.kafka.protocol.messages.cluster import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    UpdatableFeatureResult,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
)
from corral.kafka.server.features import FEATURES, list_versions

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.kafka.metadata.peer_features import PeerFeatures
    from corral.kafka.server.requests.request import Request

_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")
_NAMES_SOFTWARE_SINCE: Final = 3
_ONE_RESULT_SINCE: Final = 2


@dataclass(frozen=True, slots=True)
class ApiVersionsHandlers:
    """ApiVersions (KIP-35) and UpdateFeatures (KIP-584)."""

    cluster_id: str
    node_id: int
    peers: PeerFeatures
    versions: Mapping[int, range]
    _encoded: dict[int, tuple[tuple[int, bool], bytes]] = field(default_factory=dict, init=False)
    """Responses to ApiVersions by version: each connection begins with this request."""

    def api_versions(self, request: Request) -> None:
        """List the requests that this broker answers."""
        message = request.message
        assert isinstance(message, ApiVersionsRequest)
        if request.version >= _NAMES_SOFTWARE_SINCE and not (
            _SOFTWARE.fullmatch(message.client_software_name) and _SOFTWARE.fullmatch(message.client_software_version)
        ):
            request.reply(ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST))
            return
        expected = message.cluster_id, message.node_id
        if expected != (None, -1):
            code = ErrorCode.NONE
            if None in expected or -1 in expected:
                code = ErrorCode.INVALID_REQUEST
            elif expected != (self.cluster_id, self.node_id):
                code = ErrorCode.REBOOTSTRAP_REQUIRED  # the address belonged to another broker before
            if code:
                request.reply(ApiVersionsResponse(error_code=code))
                return
        peers, encoded = self.peers, self._encoded
        state = peers.epoch, peers.have_new_transactions
        known = encoded.get(request.version)
        if known is None or known[0] != state:
            known = encoded[request.version] = state, bytes(self._response(request.version).encode(request.version))
        request.reply(known[1])

    def _response(self, version: int) -> ApiVersionsResponse:
        pending = () if self.peers.have_new_transactions else (NEW_TRANSACTIONS[0],)
        return list_versions(self.versions, version, self.peers.epoch, pending)

    def update_features(self, request: Request) -> None:
        """Accept the levels that are in force, and refuse others."""
        message = request.message
        assert isinstance(message, UpdateFeaturesRequest)
        levels = {each.name: each.level for each in FEATURES}
        results = []
        for wanted in message.feature_updates:
            result = UpdatableFeatureResult(feature=wanted.feature, error_message=None)
            results.append(result)
            level = levels.get(wanted.feature)
            if wanted.max_version_level != level:
                reason = "Corral does not have this feature." if level is None else f"Its level is fixed at {level}."
                result.error_code = ErrorCode.INVALID_UPDATE_VERSION
                result.error_message = (
                    f"Invalid update version {wanted.max_version_level} for feature {wanted.feature}. {reason}"
                )
        failed = next((each for each in results if each.error_code), None)
        if request.version >= _ONE_RESULT_SINCE and failed is not None:
            response = UpdateFeaturesResponse(error_code=failed.error_code, error_message=failed.error_message)
        else:
            response = UpdateFeaturesResponse(error_message=None, results=results)
        request.reply(response)
