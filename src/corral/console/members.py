"""The servers of a coordination service, and what each of them can tell about itself.

There are up to three ways to ask: the console may run beside a server, Corral's and Apache's servers have an admin
port, and all of them answer some admin commands at the port for clients.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

from corral.client.membership import configured_members
from corral.client.session.addresses import parse_hosts
from corral.console.errors import ConsoleError, UnavailableError
from corral.console.words import WORDS, ask_word
from corral.system import timeouts
from corral.system.http.client import fetch
from corral.system.net.address import Address

if TYPE_CHECKING:
    from ssl import SSLContext

    from corral.client import Client
    from corral.console.channel import Channel

_RESPONSE_BYTES_MAX: Final = 256 << 20
_ONLY_CORRAL: Final = (
    "This server cannot tell. A Corral server tells it to the console that runs beside it (console.port in its "
    "configuration), and to others through its admin port (admin.serverPort there, --admin-port here)."
)


@dataclass(frozen=True, slots=True)
class Member:
    """One server."""

    host: str
    port: int
    number: int | None = None
    """In an ensemble."""
    is_participant: bool = True
    admin_port: int | None = None
    tls: SSLContext | None = None
    """For the port; None: plain text."""
    own: Channel | None = None
    """Leads to the server if the console runs beside it."""
    admin_tls: SSLContext | None = None
    """For the admin port; None: plain HTTP."""
    voters: int | None = None
    """The voting servers in the ensemble's configuration, also those whose client address it lacks."""

    @property
    def name(self) -> str:
        return str(Address(self.host, self.port))

    async def ask(self, command: str, **query: str) -> dict[str, Any]:
        """The response to a command of the admin port. Raises ConsoleError with the reason why there is none."""
        if self.own is not None:
            return await self.own.ask(command, query)
        refusal: ConsoleError | None = None
        if self.admin_port is not None and command != "end_session":
            try:
                response = await asyncio.to_thread(self._ask_admin_port, self.admin_port, command, query)
                if not response.get("error"):
                    return response
                refusal = ConsoleError(str(response["error"]))
            except ConsoleError as error:
                refusal = error
        if command in WORDS:
            word, parse = WORDS[command]
            return parse(await ask_word(self.host, self.port, word, self.tls))
        if refusal is not None and not str(refusal).startswith("Unknown command"):
            raise refusal
        raise UnavailableError(_ONLY_CORRAL)

    def _ask_admin_port(self, port: int, command: str, query: dict[str, str]) -> dict[str, Any]:
        scheme = "http" if self.admin_tls is None else "https"
        url = f"{scheme}://{replace(self, port=port).name}/commands/{command}?{urlencode(query)}"
        try:
            response = fetch(
                url,
                timeout_s=timeouts.query_s(),
                max_bytes=_RESPONSE_BYTES_MAX,
                context=self.admin_tls,
                uses_proxy=False,
            )
            body = json.loads(response.body)
        except (OSError, ValueError) as error:
            raise UnavailableError(f"the admin port {port} of {self.host} does not answer: {error}") from None
        if not isinstance(body, dict):
            raise UnavailableError(f"port {port} of {self.host} is not an admin port")
        return body


async def find_members(
    address: str, client: Client | None, admin_port: int | None, own: Channel | None, tls: SSLContext | None = None
) -> list[Member]:
    """The servers of a service: those of the ensemble's configuration, or else those of the address.

    Args:
        address: where clients connect.
        client: a connected client; None if there is no connection.
        admin_port: the port of each server's admin port; None if it is not known.
        own: leads to the server that the console runs beside.
        tls: for the ports of the address; None: plain text.
    """
    addresses, _ = parse_hosts(address)
    given = [Member(each.host, each.port, admin_port=admin_port, tls=tls) for each in addresses]
    members: list[Member] = []
    voters = 0
    if client is not None:
        text = (await client.get_config()).data.decode("utf-8", "replace")
        configured = configured_members(text)
        members = [
            Member(each.host, each.client_port, each.server_id, each.is_participant, admin_port)
            for each in configured
            if each.client_port is not None
        ]
        voters = sum(each.is_participant for each in configured)
    if tls is not None:
        # Members mostly have the same ports. Others in the ensemble's configuration are those without TLS.
        secured = {each.port for each in given}
        members = [replace(each, tls=tls) if each.port in secured else each for each in members]
    members = [replace(member, voters=voters or None) for member in members or given]
    if own is not None:
        beside = next((i for i, each in enumerate(members) if each.port == given[0].port), 0)
        members[beside] = replace(members[beside], admin_port=None, own=own)
    return members
