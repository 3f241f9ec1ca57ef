"""The traffic between a leader and one observer, for the admin command ``observers``."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from corral.zookeeper.quorum.packets import REQUEST, PacketReader

if TYPE_CHECKING:
    from corral.zookeeper.quorum.packets import RawPacket


class ObserverStats:
    """Counters since the observer connected, or since :meth:`reset`."""

    def __init__(self, established_ms: int) -> None:
        self.established_ms = established_ms
        self._sent = PacketReader()
        self._sent.data_max_bytes = sys.maxsize
        self.last_packet_bytes = 1
        """The mean size of the packets that were sent last."""
        self.reset()

    def reset(self) -> None:
        """Begin to count again."""
        self.packets_received = self.packets_sent = self.requests = 0
        self.last_zxid = -1

    def count_sent(self, data: bytes) -> None:
        """Count encoded packets."""
        self._sent.feed(data)
        packets = self._sent.packets()
        if packets:
            self.packets_sent += len(packets)
            self.last_packet_bytes = len(data) // len(packets)
            self.last_zxid = next((zxid for _, zxid, _, _ in reversed(packets) if zxid > 0), self.last_zxid)

    def count_received(self, packets: list[RawPacket]) -> None:
        """Count packets, and the requests of clients among them."""
        self.packets_received += len(packets)
        self.requests += sum(packet[0] == REQUEST for packet in packets)
