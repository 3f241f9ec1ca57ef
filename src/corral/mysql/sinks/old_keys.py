"""The keys of tasks that began before the records had Debezium's values. Another key means another partition."""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from corral.mysql.binlog.tables import Kind
from corral.mysql.sinks.json_columns import json_writer

if TYPE_CHECKING:
    from collections.abc import Callable

    from corral.mysql.binlog.tables import Column, Table
    from corral.mysql.sinks.json_columns import Decoders

_RIGHT_CODECS: Final = ("utf-8", "cp1252", "utf_16_be", "utf_32_be")
"""Those of the usual character sets. What they decode as the server does has always been right."""

log = logging.getLogger("corral.replicator")


def old_key_writer(table: Table, column: Column, decoders: Decoders) -> Callable[[Any], object] | None:
    """As ``json_writer``, but a FLOAT has all digits, and a zero date is null.

    Text that was decoded wrongly is not kept, because it gave several rows one key. The log tells of it.
    """
    has_warned = False

    def watched(collation: int | None) -> Callable[[bytes], str]:
        decode = decoders(collation)

        def decode_and_compare(data: bytes) -> str:
            nonlocal has_warned
            text = decode(data)
            if not has_warned and not any(data.decode(codec, "replace") == text for codec in _RIGHT_CODECS):
                has_warned = True
                log.warning(
                    "the version with which the task began may have decoded text in the key %s wrongly. Then such rows"
                    " now have another key, and consumers keep the old one, too: begin anew with another prefix",
                    f"{table.schema}.{table.name}.{column.name}",
                )
            return text

        return decode_and_compare

    return None if column.kind is Kind.FLOAT else json_writer(replace(column, is_nullable=True), watched)
