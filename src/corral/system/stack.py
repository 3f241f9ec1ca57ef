"""The size of the stack that the limits on nesting assume."""

import threading
from typing import Final

_STACK_BYTES: Final = 8 << 20
"""Linux's default."""


def set_thread_stack_size() -> None:
    """Give each new thread of this process the usual stack. With ``ulimit -s unlimited``, glibc gives only 2 MiB."""
    threading.stack_size(_STACK_BYTES)
