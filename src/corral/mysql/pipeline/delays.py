"""What a server does for a task that has reported nothing for a while."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.mysql.servers import connect, disconnect, query
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import Collection

    from corral.mysql.servers import Address

_LONG_S: Final = 5
_SHOWN: Final = 200


def find_delay(side: str, address: Address, sessions: Collection[int]) -> str | None:
    """The statement that one of these sessions has been running for long; None if there is none.

    A server shows a user his own sessions without further rights. Raises pymysql.MySQLError.
    """
    connection = connect(address, read_timeout=timeouts.connect_s())
    try:
        # The columns: Id, User, Host, db, Command, Time, State, Info
        rows = [
            (int(row[5] or 0), (row[6] or b"").decode(), (row[7] or b"").decode(errors="replace"))
            for row in query(connection, "SHOW FULL PROCESSLIST")
            if int(row[0]) in sessions and row[4] == b"Query"
        ]
    finally:
        disconnect(connection)
    seconds, state, statement = max(rows, default=(0, "", ""))
    if seconds < _LONG_S:
        return None
    if "space" in state:
        # "Waiting for someone to free space"
        return f"the disk of the {side} is full ({state})"
    text = statement if len(statement) <= _SHOWN else f"{statement[:_SHOWN]}..."
    return f"the {side} has been busy for {seconds} s ({state}): {text}"
