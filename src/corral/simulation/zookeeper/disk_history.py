"""The history that a member has on its disk, read from the files and not from the program."""

from __future__ import annotations

from collections import deque
from pathlib import Path
from typing import Final

from corral.jute.checksums import adler32
from corral.simulation.world.computer import Computer
from corral.system.errors import StorageError
from corral.zookeeper.quorum.peer import Peer
from corral.zookeeper.server.server import Server
from corral.zookeeper.storage.files import (
    ACCEPTED_EPOCH,
    CURRENT_EPOCH,
    LogFile,
    list_logs,
    list_snapshots,
    read_number,
)
from corral.zookeeper.storage.txnlog.format import FRAME, FRAME_AND_ZXID, HEADER, MARK

_LAST: Final = 1 << 63


class MemberComputer(Computer[Peer | Server]):
    """A computer with the two ``version-2`` directories of a member."""

    snapshots: Path
    logs: Path


class History:
    """The files of a member. The newest log is read only from where the last look ended."""

    def __init__(self, member: MemberComputer) -> None:
        self._member = member
        self._directory = member.snapshots
        self._life = 0
        self._log: LogFile | None = None
        self._read_to = 0
        self._last_zxid = -1
        self._durable = -1
        self._unsure: deque[tuple[int, int]] = deque()
        """Records of the newest log that were not durable when they were read: end and zxid."""

    def __repr__(self) -> str:
        return f"<History on the disk of {self._member!r}: {self._durable:#x}>"

    def forget(self) -> None:
        """Read everything again, because the log may have been cut."""
        self._log = None
        self._read_to = 0
        self._last_zxid = self._durable = -1
        self._unsure.clear()

    def has(self, zxid: int) -> bool:
        """Whether the log durably reaches ``zxid``."""
        if self._life != self._member.life:
            self._life = self._member.life
            self.forget()
        if zxid > self._durable:
            self._look(zxid)
        return zxid <= self._durable

    def reaches(self, zxid: int) -> bool:
        """Whether the log or a snapshot durably reaches ``zxid``."""
        return self.has(zxid) or any(
            each.zxid >= zxid and self._member.disk.is_durable(each.path) for each in list_snapshots(self._directory)
        )

    def last_logged(self) -> int:
        """The last zxid in the logs, durable or not; -1 if there is none."""
        self.forget()
        self._look(_LAST)
        return self._last_zxid

    def last_zxid(self) -> int:
        """The last zxid in logs and snapshots, durable or not."""
        return max(self.last_logged(), *(each.zxid for each in list_snapshots(self._directory)), 0)

    def last_durable(self) -> int:
        """The last zxid that survives a loss of power."""
        self.last_logged()
        snapshots = [each.zxid for each in list_snapshots(self._directory) if self._member.disk.is_durable(each.path)]
        return max(self._durable, *snapshots, 0)

    def accepted_epoch(self) -> int:
        """The accepted epoch if it is durable, else -1."""
        return self._epoch(ACCEPTED_EPOCH)

    def current_epoch(self) -> int:
        """The current epoch if it is durable, else -1."""
        return self._epoch(CURRENT_EPOCH)

    def _epoch(self, name: str) -> int:
        path = self._directory / name
        try:
            number = read_number(path)
        except StorageError:
            return -1
        return -1 if number is None or not self._member.disk.is_durable(path) else number

    def _look(self, zxid: int) -> None:
        """Read the log further, up to ``zxid`` if possible."""
        if self._log is not None and self._read_on(self._log) >= zxid:
            return
        for each in list_logs(self._member.logs)[-2:]:
            if self._log is None or each > self._log:
                self._log, self._read_to = each, len(HEADER)
                self._unsure.clear()
                self._read_on(each)

    def _read_on(self, log: LogFile) -> int:
        """Read the rest of a log, and return the zxid of the last durable record."""
        with log.path.open("rb") as file:
            file.seek(self._read_to)
            data = file.read()
        position = 0
        while len(data) - position >= FRAME_AND_ZXID.size:
            stored, length, zxid = FRAME_AND_ZXID.unpack_from(data, position)
            end = position + FRAME.size + length
            if not length or data[end : end + 1] != MARK or adler32(data[position + FRAME.size : end]) != stored:
                break
            self._last_zxid = zxid
            position = end + len(MARK)
            self._unsure.append((self._read_to + position, zxid))
        self._read_to += position
        durable_bytes = self._member.disk.durable_bytes(log.path)
        while self._unsure and self._unsure[0][0] <= durable_bytes:
            self._durable = self._unsure.popleft()[1]
        return self._durable


def end_of_history(member: MemberComputer) -> int:
    """The last zxid that a running member has, committed or not."""
    assert isinstance(member.program, Peer)
    on_disk, recent = History(member).last_zxid(), member.program.history.recent
    # A damaged log seems to end early, but the member still knows what it has read before.
    return max(on_disk, recent[-1][0]) if member.is_spoiled and recent else on_disk
