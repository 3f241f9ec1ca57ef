"""The settings of a session that a statement in the log carries."""

from __future__ import annotations

from typing import Final

from corral.mysql.binlog.events import Session
from corral.mysql.binlog.fields import Fields

_FIXED: Final = {8: 2, 9: 8, 10: 4, 17: 8, 19: 1, 20: 1, 129: 8}
"""The sizes of variables that do not matter here; those from 128 on are MariaDB's."""
_START_ALTER, _COMMIT_ALTER, _ROLLBACK_ALTER = 2, 4, 8


def read_session(data: bytes) -> Session:
    """The settings in the status variables of a statement.

    They have no sizes of their own, so reading ends at the first unknown one. Servers write them in the order of their
    age.
    """
    fields = Fields(data)
    session = Session()
    while fields.left:
        kind = fields.byte()
        if kind == 0:
            session.flags = fields.number(4)
        elif kind == 1:
            session.sql_mode = fields.number(8)
        elif kind == 3:
            session.auto_increment = fields.number(2), fields.number(2)
        elif kind == 4:
            session.charset_client = fields.number(2)
            session.collation_connection = fields.number(2)
            session.collation_server = fields.number(2)
        elif kind == 5:
            session.time_zone = fields.take(fields.byte()).decode()
        elif kind == 7:
            session.lc_time_names = fields.number(2)
        elif kind in (13, 128):
            session.microseconds = fields.number(3)
        elif kind == 130:
            phase = fields.byte()
            session.is_uncommitted_alter = bool(phase & (_START_ALTER | _ROLLBACK_ALTER))
            fields.skip(8 if phase & (_COMMIT_ALTER | _ROLLBACK_ALTER) else 0)
        elif kind == 16:
            session.explicit_defaults_for_timestamp = bool(fields.byte())
        elif kind == 18:
            session.default_collation = fields.number(2)
        elif not _skip_variable(kind, fields):
            break
    return session


def _skip_variable(kind: int, fields: Fields) -> bool:
    """Skip a variable that does not matter here. Returns False if its size is unknown."""
    if kind in _FIXED:
        fields.skip(_FIXED[kind])
    elif kind == 2:
        # The catalog, which has a zero at its end.
        fields.skip(fields.byte() + 1)
    elif kind == 6:
        fields.skip(fields.byte())
    elif kind == 131:
        # character_set_collations: pairs of ids.
        fields.skip(4 * fields.byte())
    elif kind == 11:
        for _ in range(2):
            fields.skip(fields.byte())
    elif kind == 12:
        count = fields.byte()
        # 254 stands for more databases than the list can hold.
        for _ in range(0 if count == 254 else count):
            while fields.byte():
                pass
    else:
        return False
    return True
