"""Tells quickly which batches have none of some keys, so that only the others need to be decoded."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from corral.kafka.records.batch import BatchHeader
from corral.registry.copying.frames import unpack_records
from corral.system.native import NATIVE

if TYPE_CHECKING:
    from collections.abc import Iterable

    from corral.kafka.records.batch import Record

_KEYS_MAX: Final = 90_000
"""The table then takes 3 MB. With more keys, the filter gives up."""
_SECRET_BYTES: Final = 16
_LAST_OFFSET: Final = 2**63 - 1


class KeyFilter:
    """A set of keys in the log cleaner's table. Without the C extension, every batch may have one of them."""

    def __init__(self) -> None:
        self._table = None if NATIVE is None else NATIVE.KeyOffsets(os.urandom(_SECRET_BYTES))

    def add(self, records: Iterable[Record]) -> None:
        """Add the keys of these records."""
        for record in records:
            if self._table is not None and record.key is not None:
                self._table.set(record.key, _LAST_OFFSET)
                if len(self._table) > _KEYS_MAX:
                    self._table = None

    def may_match(self, batch: bytes | bytearray) -> bool:
        """False if no record of a batch has one of the keys. Raises ProtocolError."""
        if self._table is None:
            return True
        header = BatchHeader.at(batch)
        # Compaction would drop the records with those keys, because the table has a later offset for each.
        kept = self._table.keep(unpack_records(batch, header), header.record_count, 0, _LAST_OFFSET, False)
        return kept is None or kept[0] < header.record_count
