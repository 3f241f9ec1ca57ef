"""How much memory this process may use, and how it is mapped."""

from __future__ import annotations

import os
import resource
from contextlib import suppress
from typing import Final

from corral.system.cgroups import memory_limits
from corral.system.native import NATIVE

_M_ARENA_MAX: Final = -8


def memory_limit_bytes() -> int:
    """The smallest of physical memory, the limit of a container or a systemd unit, and ``ulimit -v``."""
    limits = [os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")]
    address_space, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_space != resource.RLIM_INFINITY:
        limits.append(address_space)
    return min(limits + memory_limits())


def save_address_space() -> None:
    """Under ``ulimit -v``, let all threads share one heap. glibc would reserve 64 MiB of the limit for each thread."""
    if resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY:
        # Imported here because most servers start sooner without it.
        import ctypes

        with suppress(AttributeError):  # not every C library has the function
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def use_huge_pages() -> None:
    """Let Linux move the objects that are made from now on into transparent huge pages, unless those are disabled.

    A request touches objects all over the heap, and each small page needs its own entry in the processor's TLB.
    """
    if NATIVE is not None:
        NATIVE.use_huge_pages()
