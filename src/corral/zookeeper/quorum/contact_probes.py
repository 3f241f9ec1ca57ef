"""Asks the other voters whether they have contact with a quorum. This module does no I/O.

A member whose lease is not renewed cannot tell alone whether it is cut off, or whether its leader stalls. In the first
case its clients must go elsewhere at once. In the second, no other member can serve them, and closing only harms them.

The probes use the election connections. So the leader's response also overtakes the transactions that are queued for a
learner behind a slow link, and it repeats the leader's last confirmation.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.zookeeper.quorum.capabilities import Capability

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from corral.zookeeper.quorum.capabilities import Capabilities
    from corral.zookeeper.quorum.ensemble import Ensemble

# A notification has its role in place of these tags.
_PROBE_TAG: Final = b"QC?1"
_RESPONSE_TAG: Final = b"QC!1"
_PROBE: Final = struct.Struct(">4sqq")
_RESPONSE: Final = struct.Struct(">4sq?q")


class Probe(NamedTuple):
    """The question. Times are those of the asking member's clock."""

    sent_ms: int
    age_max_ms: int
    """A confirmation that is older than this does not count as contact."""

    def encode(self) -> bytes:
        """The election message."""
        return _PROBE.pack(_PROBE_TAG, *self)


class ProbeResponse(NamedTuple):
    """The response to a :class:`Probe`."""

    sent_ms: int
    has_contact: bool
    confirmed_ms: int
    """From a leader, the last CONFIRM that it has queued for the asking learner; otherwise 0."""

    def encode(self) -> bytes:
        """The election message."""
        return _RESPONSE.pack(_RESPONSE_TAG, *self)


def decode_probe(message: bytes) -> Probe | ProbeResponse | None:
    """Decode an election message; None if it is of another kind."""
    if message.startswith(_PROBE_TAG) and len(message) == _PROBE.size:
        return Probe(*_PROBE.unpack(message)[1:])
    if message.startswith(_RESPONSE_TAG) and len(message) == _RESPONSE.size:
        return ProbeResponse(*_RESPONSE.unpack(message)[1:])
    return None


class ContactProbes:
    """What one member has learnt from its probes."""

    def __init__(
        self,
        me: int,
        ensembles: Callable[[], Sequence[Ensemble]],
        capabilities: Capabilities,
        send: Callable[[int, bytes], None],
    ) -> None:
        self._me = me
        self._ensembles = ensembles
        self._capabilities = capabilities
        self._send = send
        self._without_contact: dict[int, int] = {}
        """By voter, when the newest probe was sent to which it responded that it has no contact."""

    def send(self, probe: Probe) -> None:
        """Ask all other voters that understand it."""
        for sid in sorted({sid for ensemble in self._ensembles() for sid in ensemble.voters} - {self._me}):
            if Capability.CONTACT_PROBES in self._capabilities.of(sid):
                self._send(sid, probe.encode())

    def note(self, sender: int, response: ProbeResponse) -> None:
        """Record a response.

        One with contact does not withdraw an earlier one without, which soon expires. When a stall ends, it can arrive
        just before this member's own confirmation.
        """
        if not response.has_contact and any(sender in ensemble.voters for ensemble in self._ensembles()):
            self._without_contact[sender] = response.sent_ms

    def rules_out_quorum(self, since_ms: int) -> bool:
        """Whether the responses to probes from after ``since_ms`` show that no other member serves with a quorum."""
        stalled = {sid for sid, sent_ms in self._without_contact.items() if sent_ms > since_ms}
        # Without a response, this member may be the one that is cut off.
        return bool(stalled) and not any(
            ensemble.is_quorum(ensemble.voters - stalled - {self._me}) for ensemble in self._ensembles()
        )
