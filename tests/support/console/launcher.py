#!/usr/bin/env python3
"""Starts the browser in the variable ``BROWSER_PROGRAM`` so that it does not see network interfaces come and go.

When the machine gains or loses an address, Chromium fails all open requests with ERR_NETWORK_CHANGED, also those to
loopback. Tests with network namespaces cause that, and so do containers. No flag turns it off, but a Chromium that
gets no netlink socket takes the network for unchanging.
"""

import ctypes
import errno
import os
import socket
import sys

# From seccomp.h.
ALLOW = 0x7FFF0000
ERRNO = 0x00050000
EQUAL = 4


class Comparison(ctypes.Structure):
    _fields_ = (("argument", ctypes.c_uint), ("operator", ctypes.c_int), ("values", ctypes.c_uint64 * 2))


def refuse_netlink() -> None:
    """For this process and its children."""
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    is_netlink = Comparison(0, EQUAL, (socket.AF_NETLINK, 0))
    code = seccomp.seccomp_rule_add_array(rules, ERRNO | errno.EAFNOSUPPORT, call, 1, ctypes.byref(is_netlink))
    if code := code or seccomp.seccomp_load(rules):
        raise OSError(-code, os.strerror(-code))


if __name__ == "__main__":
    if sys.platform == "linux":
        try:
            refuse_netlink()
        except OSError as error:
            print(f"changes of the network can disturb this browser: {error}", file=sys.stderr)
    program = os.environ["BROWSER_PROGRAM"]
    os.execv(program, [program, *sys.argv[1:]])
