"""Where the brokers of a cluster are: as a person has written it, or as they have registered themselves."""

from __future__ import annotations

from typing import TYPE_CHECKING

from corral.client import NoNodeError
from corral.console.errors import ConsoleError
from corral.kafka.metadata.znodes import BROKERS, Registration, ZnodeDataError, broker_path
from corral.system.net.address import Address, parse_bootstrap_servers

if TYPE_CHECKING:
    from corral.client import Client


def parse_addresses(text: str) -> list[Address]:
    """Read ``host:port,host:port``. Raises ConsoleError."""
    try:
        return parse_bootstrap_servers(text)
    except ValueError as error:
        raise ConsoleError(str(error)) from None


async def find_registered(client: Client, protocol: str) -> list[Address]:
    """The brokers that run with a coordination service and have a listener for a protocol such as ``SASL_SSL``."""
    try:
        numbers = await client.get_children(BROKERS)
    except NoNodeError:
        return []
    found = []
    for number in sorted(filter(str.isdecimal, numbers), key=int):
        try:
            data = (await client.get(broker_path(int(number)))).data
            registration = Registration.decode(int(number), data)
        except (NoNodeError, ZnodeDataError):
            # It has just ended, or something else has put a znode there.
            continue
        found += [
            Address(each.host, each.port) for each in registration.endpoints if each.security_protocol == protocol
        ][:1]
    return found
