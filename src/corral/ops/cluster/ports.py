"""Where the members of a new ensemble or cluster listen on this machine."""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING

from corral.ops.errors import OpsError
from corral.system.settings.values import check_host

if TYPE_CHECKING:
    from collections.abc import Iterator


def choose_ports(host: str, count: int, base_port: int | None) -> list[int]:
    """Free ports, or those from ``base_port`` on.

    Raises:
        OpsError: there are too few ports from ``base_port`` on.
        ValueError: ``host`` cannot be an address.
        OSError: this machine does not have the address.
    """
    check_host(host)
    if base_port is None:
        return _free_ports(host, count)
    if base_port + count > 65_536:
        raise OpsError(f"there are fewer than {count} ports from {base_port} on")
    return list(range(base_port, base_port + count))


def _free_ports(host: str, count: int) -> list[int]:
    with contextlib.ExitStack() as held:
        numbers: list[int] = []
        for _ in range(count):
            family, _, _, _, address = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
            holder = held.enter_context(socket.socket(family, socket.SOCK_STREAM))
            holder.bind(address)
            numbers.append(holder.getsockname()[1])
    return numbers


@contextlib.contextmanager
def explain_listen_errors(host: str) -> Iterator[None]:
    """Turn errors of the address and of the files into OpsError."""
    try:
        yield
    except ValueError as error:
        raise OpsError(f"--address: {error}") from error
    except socket.gaierror as error:
        raise OpsError(f"--address: {host!r} is not a known host: {error.strerror}") from error
    except OSError as error:
        raise OpsError(str(error)) from error
