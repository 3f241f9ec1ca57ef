"""Where the brokers of a cluster are: as a person has written it, or as they have registered themselves."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from corral.client import NoNodeError
from corral.console.errors import ConsoleError
from corral.console.messaging.brokers import Address
from corral.kafka.metadata.znodes import BROKERS, Registration, ZnodeDataError, broker_path

if TYPE_CHECKING:
    from corral.client import Client

DEFAULT_PORT: Final = 9092


def parse_addresses(text: str) -> list[Address]:
    """Read ``host:port,host:port``. Raises ConsoleError."""
    found = []
    for each in filter(None, (each.strip() for each in text.split(","))):
        host, separator, port = each.rpartition(":")
        if not separator or each.endswith("]"):
            host, port = each, str(DEFAULT_PORT)
        if not port.isdecimal() or not 0 < int(port) < 65536:
            raise ConsoleError(f"{each!r} is not the address of a broker: it has to be HOST:PORT")
        found.append(Address(host.strip("[]"), int(port)))
    return found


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
