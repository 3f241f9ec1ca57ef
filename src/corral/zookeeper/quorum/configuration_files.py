"""The files in which a member records the members of the ensemble.

There are two places. The files beside ``zoo.cfg`` have Apache's names and are for people, and for an Apache server that
takes over. The record in the data directory is the member's own; it exists also if there is no ``zoo.cfg``, or if that
cannot be written. The log alone is not enough, because it does not show whether its last change was committed.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from corral.system.disk.filesystem import FileSystem, remove_if_present, replace_file
from corral.system.errors import DiskError, StorageError
from corral.zookeeper.quorum.ensemble import Ensemble, parse_ensemble
from corral.zookeeper.server.config.rewriting import (
    backup_file,
    dynamic_file,
    has_member_lines,
    pointed_at,
    proposed_file,
)
from corral.zookeeper.storage.files import MEMBERS

if TYPE_CHECKING:
    from pathlib import Path

_PARTED: Final = "\n\n"
"""Separates two parts of the member's own record: the committed members, and those of the configuration at the
start."""

log = logging.getLogger(__name__)


class ConfigurationFiles:
    """The files of one member. If the disk refuses a write, the member logs that and goes on with what is in memory."""

    def __init__(
        self, me: int, begun_with: Ensemble, static: Path | None, directory: Path, filesystem: FileSystem
    ) -> None:
        """``begun_with`` is the configuration at this start, and ``static`` its file, if there is one.

        ``directory`` holds the snapshots.
        """
        self.me = me
        self._begun_with = begun_with
        self._static = static
        self._record = directory / MEMBERS
        self._filesystem = filesystem

    def recall(self) -> Ensemble | None:
        """The last configuration that this member knew to be committed, from its own record.

        None if there is no record, or if a user has changed the server lines since the last start: these count then.
        """
        try:
            in_force, _, begun_with = self._record.read_bytes().decode("utf-8", "replace").partition(_PARTED)
            recorded, before = parse_ensemble(in_force), parse_ensemble(begun_with)
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            log.warning("cannot read %s, using the configuration file instead: %s", self._record, error)
            return None
        now = self._begun_with
        if now != before and now.version == 0:
            log.warning("the server lines have changed since the last start: using them instead of %s", self._record)
            return None
        if now != before:
            with _Reported():
                self._write_record(recorded)
        return recorded

    def _write_record(self, ensemble: Ensemble) -> None:
        self._replace(self._record, f"{ensemble.to_text()}{_PARTED}{self._begun_with.to_text()}")

    def propose(self, ensemble: Ensemble, before: Ensemble) -> None:
        """Record a proposed configuration before it is acknowledged, because it may be committed before the next start.

        ``before`` is the committed one.
        """
        if self._static is not None and self._concerns_me(ensemble, before):
            with _Reported():
                self._replace(proposed_file(self._static), "\n".join(_lines(ensemble)))

    def withdraw(self) -> None:
        """Remove the proposed configuration: it was committed, or dropped by the leader."""
        if self._static is not None:
            path = proposed_file(self._static)
            try:
                remove_if_present(path, self._filesystem)
            except OSError as error:
                log.warning("%s", DiskError("remove the file", error, path))

    def commit(self, ensemble: Ensemble, before: Ensemble) -> None:
        """Record a committed configuration; ``before`` is the previous one."""
        with _Reported():
            self._write_record(ensemble)
        if self._static is not None and self._concerns_me(ensemble, before):
            with _Reported():
                self._write_beside(self._static, ensemble, before)
                # After an error the proposed file stays, as a hint for the next start.
                self.withdraw()

    def _concerns_me(self, ensemble: Ensemble, before: Ensemble) -> bool:
        """False while this server waits to join: without itself in its files it could not start again."""
        return self.me in ensemble.members or (before.version > 0 and self.me in before.members)

    def _write_beside(self, static: Path, ensemble: Ensemble, before: Ensemble) -> None:
        dynamic = dynamic_file(static, ensemble.version)
        lines = [line for line in _lines(ensemble) if not line.startswith("version=")]
        self._replace(dynamic, "\n".join(lines))
        # Keep a symbolic link and write the file that it points to.
        target = static.resolve()
        try:
            content = target.read_bytes()
            mode = target.stat().st_mode & 0o7777
        except OSError as error:
            raise DiskError("read the file", error, target) from error
        if has_member_lines(content):
            replace_file(backup_file(static), content, self._filesystem, mode=mode)
        member, earlier = ensemble.members.get(self.me), before.members.get(self.me)
        # The client port is in the server line or in the static file.
        in_line = member is not None and member.client is not None
        client = earlier.client if earlier is not None and not in_line else None
        changed = pointed_at(content, dynamic.resolve(), drop_client_port=in_line, client=client)
        if changed != content:
            replace_file(target, changed, self._filesystem, mode=mode)

    def _replace(self, path: Path, text: str) -> None:
        replace_file(path, text.encode("utf-8"), self._filesystem)


class _Reported:
    """Logs errors of the disk instead of raising them."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if isinstance(error, StorageError):
            log.error("cannot write the members to a file, only the log has them: %s", error)
            return True
        return False


def _lines(ensemble: Ensemble) -> list[str]:
    """The lines of a file, sorted as in Apache's."""
    return sorted(ensemble.to_text().split("\n"))
