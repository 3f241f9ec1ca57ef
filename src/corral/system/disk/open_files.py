"""How a server process divides its file descriptors (``ulimit -n``).

Each cache of open files gets a fixed share of the limit. Connections get the rest, except for a reserve.
"""

from __future__ import annotations

import logging
import resource
import sys
import time
from typing import TYPE_CHECKING, Final, TypeVar

from corral.system.backoff import Backoff
from corral.system.clock import Clock
from corral.system.errors import is_shortage
from corral.system.repeated_warnings import RateLimitedLog

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

log = logging.getLogger(__name__)
_limited_log: Final = RateLimitedLog(Clock(), log)

T = TypeVar("T")

RESERVED: Final = 50
"""Descriptors for files that are open only briefly, such as indexes and checkpoints. Of a low limit it is a quarter."""
ADVICE: Final = "raise the limit on open files (ulimit -n, LimitNOFILE= of systemd), or free memory"
_RETRY_S: Final = 0.05


def descriptor_limit() -> int:
    """How many descriptors this process may have open. An operator can change it while the process runs."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit


def reserve_size(limit: int) -> int:
    """How many of the highest descriptors are reserved."""
    return min(RESERVED, limit // 4)


def is_reserved(descriptor: int) -> bool:
    """Whether a new descriptor comes from the reserve.

    The system always gives the lowest free number, so a high number means that all lower ones are in use.
    """
    limit = descriptor_limit()
    return descriptor >= limit - reserve_size(limit)


def admit_client(transport: asyncio.BaseTransport) -> bool:
    """Whether a new connection leaves the reserve free. If not, the caller has to close it."""
    connection = transport.get_extra_info("socket")
    if connection is None or not is_reserved(connection.fileno()):
        return True
    _limited_log.warn("refused", "refused a connection, because few file descriptors are left: %s", ADVICE)
    return False


def retry_during_shortage(call: Callable[[], T]) -> T:
    """Repeat a call until descriptors or memory are available. It blocks, so it must not run on the event loop."""
    has_warned = False
    backoff = Backoff.up_to(_RETRY_S)
    while True:
        try:
            return call()
        except OSError as error:
            if not is_shortage(error):
                raise
            if not has_warned:
                has_warned = True
                log.warning("%s; writes wait until that ends: %s", error, ADVICE)
            time.sleep(backoff.next())
