"""Connecting to a name with several addresses, of which some do not answer."""

from __future__ import annotations

import asyncio
import errno
import os
import socket

import pytest

from corral.system.net.dialing import dial

SILENT, REFUSING, UNREACHABLE, OPEN = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


class Network(asyncio.SelectorEventLoop):
    """Connects nowhere: addresses answer as their names say."""

    names: dict[str, list[str]]

    async def getaddrinfo(self, host, port, **options):
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in self.names[host]]

    async def create_connection(self, factory, host, port):
        if host == SILENT:
            await asyncio.sleep(3600)
        if host == REFUSING:
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        if host == UNREACHABLE:
            raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))
        return host, factory()


def dial_name(*addresses):
    async def main():
        host, _ = await dial(asyncio.Protocol, "name", 1, timeout_s=0.1)
        return host

    loop = Network()
    loop.names = {"name": list(addresses)}
    try:
        return loop.run_until_complete(main())
    finally:
        loop.close()


def test_an_address_that_is_silent_leaves_time_for_the_next():
    assert dial_name(SILENT, UNREACHABLE, SILENT, OPEN) == OPEN


@pytest.mark.parametrize(
    ("addresses", "error"),
    [
        ((REFUSING, REFUSING), ConnectionRefusedError),
        # This machine has no way there: that says nothing about the program.
        ((UNREACHABLE, REFUSING), ConnectionRefusedError),
        ((REFUSING, SILENT), TimeoutError),
        ((), socket.gaierror),
    ],
)
def test_only_a_refusal_without_silence_means_that_no_program_runs(addresses, error):
    with pytest.raises(error):
        dial_name(*addresses)


async def test_a_text_that_cannot_be_a_host_name_is_not_found():
    with pytest.raises(socket.gaierror):
        await dial(asyncio.Protocol, "a" * 70 + ".example", 1, timeout_s=10)
