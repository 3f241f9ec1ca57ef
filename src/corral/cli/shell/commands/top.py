"""The command ``top``: shows the load of the servers, from their admin commands.

For each sample, every server is sent ``mntr`` and ``cons``. A server without ``mntr`` in its whitelist (Apache's
default) is sent ``srvr``, which has fewer figures. Rates are computed from two samples.
"""

from __future__ import annotations

import asyncio
import sys
import time
from contextlib import aclosing, suppress
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final

from corral.cli.output import align
from corral.cli.shell.arguments import Option
from corral.cli.shell.commands.ensemble import client_addresses
from corral.cli.shell.errors import CommandError
from corral.cli.shell.shell import Command
from corral.client import KeeperError
from corral.client.session.addresses import parse_hosts
from corral.system import timeouts
from corral.system.net.four_letter_words import send_word
from corral.system.net.word_responses import is_refused, parse_cons, parse_mntr, parse_srvr

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Sequence

    from rich.console import RenderableType

    from corral.cli.shell.arguments import Arguments
    from corral.cli.shell.shell import Shell
    from corral.client import Client
    from corral.system.net.address import Address

_INTERVAL_S: Final = 2.0
_CONNECTIONS: Final = 10
"""The number of connections that are shown."""


@dataclass(frozen=True, slots=True)
class Connection:
    """One line of ``cons``."""

    client: str
    session: str
    received: int
    sent: int
    last_operation: str = ""
    average_latency_ms: float | None = None


@dataclass(slots=True)
class Sample:
    """The figures of a server at one moment."""

    server: str
    taken_at: float
    """The time in seconds, by a monotonic clock."""
    problem: str = ""
    """The reason why there are no figures."""
    figures: dict[str, str] = field(default_factory=dict)
    """The figures by the names of ``mntr``, without ``zk_``."""
    connections: list[Connection] | None = None
    """None if the server does not answer ``cons``."""

    def number(self, name: str) -> float | None:
        """A figure as a number; None if it is missing or not a number."""
        with suppress(KeyError, ValueError):
            return float(self.figures[name])
        return None


Pairs = list[tuple[Sample, Sample]]
"""For each server the samples at the beginning and the end of an interval."""


async def take_sample(address: Address) -> Sample:
    """Take a sample of one server. If that fails, the sample has the reason."""
    sample = Sample(str(address), time.monotonic())
    try:
        sample.figures = parse_figures(await send_word(address, "mntr", timeouts.probe_s()))
        if not sample.figures:
            response = await send_word(address, "srvr", timeouts.probe_s())
            sample.figures = parse_figures(response)
            if not sample.figures:
                sample.problem = response.strip().partition("\n")[0] or "no answer"
        sample.connections = parse_connections(await send_word(address, "cons", timeouts.probe_s()))
    except OSError as error:
        sample.problem = "no answer in time" if isinstance(error, TimeoutError) else error.strerror or str(error)
    return sample


def parse_figures(response: str) -> dict[str, str]:
    """The figures in a response to ``mntr`` or ``srvr``, by the names of ``mntr``. Empty if it is another text."""
    stats = parse_srvr(response)
    found = {
        "version": stats.version,
        **dict(zip(("min_latency", "avg_latency", "max_latency"), stats.latency or (), strict=False)),
        "packets_received": stats.received,
        "packets_sent": stats.sent,
        "num_alive_connections": stats.connections,
        "outstanding_requests": stats.outstanding,
        "zxid": None if stats.zxid is None else hex(stats.zxid),
        "server_state": stats.mode,
        "znode_count": stats.znodes,
    }
    return parse_mntr(response) or {name: str(value) for name, value in found.items() if value is not None}


def parse_connections(response: str) -> list[Connection] | None:
    """The connections with a session in a response to ``cons``; None if the server refuses it."""
    if is_refused(response):
        return None
    return [
        Connection(
            each.client,
            hex(each.session_id),
            each.received,
            each.sent,
            each.last_operation,
            None if each.average_latency_ms is None else float(each.average_latency_ms),
        )
        for each in parse_cons(response)
        if each.session_id is not None
    ]


def rate(earlier: float | None, later: float | None, seconds: float) -> float | None:
    """The growth per second; None if it is not known, for example after a restart of the server."""
    if earlier is None or later is None or later < earlier or seconds <= 0:
        return None
    return (later - earlier) / seconds


def _as_object(before: Sample, now: Sample) -> dict[str, Any]:
    seconds = now.taken_at - before.taken_at
    value: dict[str, Any] = {"server": now.server, "problem": now.problem or None}
    value["requests_per_second"] = rate(before.number("packets_received"), now.number("packets_received"), seconds)
    value["replies_per_second"] = rate(before.number("packets_sent"), now.number("packets_sent"), seconds)
    value["figures"] = now.figures
    value["connections"] = None
    if now.connections is not None:
        rates = _connection_rates(before, now)
        value["connections"] = [
            {**asdict(each), "requests_per_second": rates.get(each)} for each in _busiest(now.connections, rates)
        ]
    return value


def _connection_rates(before: Sample, now: Sample) -> dict[Connection, float | None]:
    seconds = now.taken_at - before.taken_at
    earlier = {(each.client, each.session): each.received for each in before.connections or ()}
    return {
        each: rate(earlier.get((each.client, each.session)), each.received, seconds) for each in now.connections or ()
    }


def _busiest(connections: Sequence[Connection], rates: dict[Connection, float | None]) -> list[Connection]:
    return sorted(connections, key=lambda each: (-(rates.get(each) or 0.0), -each.received, each.client))


async def _servers(client: Client) -> list[Address]:
    """The servers of the connect string, and the other members of the ensemble."""
    found = list(client.settings.addresses)
    if not client.state.is_connected:
        return found
    with suppress(KeeperError, ValueError):
        _, members = client_addresses((await client.get_config()).data.decode())
        for member in members:
            (address,), _ = parse_hosts(member)
            # A server that listens on all addresses does not tell clients a usable address.
            if address.host not in ("0.0.0.0", "::") and address not in found:
                found.append(address)
    return found


async def _sample_all(client: Client) -> list[Sample]:
    return await asyncio.gather(*[take_sample(address) for address in await _servers(client)])


async def _top(shell: Shell, arguments: Arguments) -> None:
    interval = _interval(arguments)
    once = arguments.has("once")
    if not (once or shell.output.as_json or sys.stdout.isatty()):
        raise CommandError("top needs a terminal; --once shows one view, --json one line for each interval")
    first = await _sample_all(shell.client)
    views = _intervals(shell.client, first, interval)
    async with aclosing(views):
        if not (once or shell.output.as_json):
            await _show(_pairs(first, first), views)
            return
        async for pairs in views:
            value = {"time": time.time(), "servers": [_as_object(*pair) for pair in pairs]}
            shell.output.result(value, *align(_server_rows(pairs)), "", *align(_connection_rows(pairs)))
            if once:
                if all(now.problem for _, now in pairs):
                    shell.status = 1
                return
            shell.output.flush()


def _interval(arguments: Arguments) -> float:
    text = arguments.value("n")
    try:
        interval = _INTERVAL_S if text is None else float(text)
    except ValueError:
        interval = 0.0
    if not 0.1 <= interval <= 3600:
        raise CommandError(f"interval {text} is not between 0.1 and 3600 seconds")
    return interval


def _pairs(before: Sequence[Sample], now: Sequence[Sample]) -> Pairs:
    earlier = {sample.server: sample for sample in before}
    return [(earlier.get(sample.server, sample), sample) for sample in now]


async def _intervals(client: Client, before: Sequence[Sample], seconds: float) -> AsyncGenerator[Pairs]:
    while True:
        await asyncio.sleep(seconds)
        now = await _sample_all(client)
        yield _pairs(before, now)
        before = now


async def _show(first: Pairs, views: AsyncGenerator[Pairs]) -> None:
    """Update the view until the user presses Ctrl-C."""
    from rich.console import Console
    from rich.live import Live

    # The shell may have replaced sys.stdout.
    console = Console(file=sys.__stdout__)
    try:
        with Live(_view(first), console=console, screen=True, redirect_stdout=False, redirect_stderr=False) as live:
            async for pairs in views:
                live.update(_view(pairs), refresh=True)
    except asyncio.CancelledError:
        task = asyncio.current_task()
        assert task is not None
        task.uncancel()


def _view(pairs: Pairs) -> RenderableType:
    from rich.console import Group
    from rich.table import Table
    from rich.text import Text

    parts: list[RenderableType] = [Text(f"{time.strftime('%H:%M:%S')}   Ctrl-C ends")]
    for rows in (_server_rows(pairs), _connection_rows(pairs)):
        table = Table(box=None, pad_edge=False)
        for heading in rows[0]:
            table.add_column(heading, no_wrap=True)
        for row in rows[1:]:
            table.add_row(*map(Text, row))
        parts.append(table)
    return Group(*parts)


def _server_rows(pairs: Pairs) -> list[list[str]]:
    headings = [
        "SERVER",
        "MODE",
        "REQ/S",
        "REPLY/S",
        "CONNS",
        "SESSIONS",
        "QUEUED",
        "ZNODES",
        "EPHEM",
        "WATCHES",
        "LAT AVG/MAX",
    ]
    rows = [headings]
    for before, now in pairs:
        if not now.figures:
            rows.append([now.server, f"down: {now.problem}", *[""] * (len(headings) - 2)])
            continue
        seconds = now.taken_at - before.taken_at
        figures = now.figures
        rows.append(
            [
                now.server,
                figures.get("server_state", "?"),
                _shown(rate(before.number("packets_received"), now.number("packets_received"), seconds)),
                _shown(rate(before.number("packets_sent"), now.number("packets_sent"), seconds)),
                figures.get("num_alive_connections", "-"),
                figures.get("global_sessions", "-"),
                figures.get("outstanding_requests", "-"),
                figures.get("znode_count", "-"),
                figures.get("ephemerals_count", "-"),
                figures.get("watch_count", "-"),
                f"{figures.get('avg_latency', '-')}/{figures.get('max_latency', '-')}",
            ]
        )
    return rows


def _connection_rows(pairs: Pairs) -> list[list[str]]:
    """The busiest connections of all servers."""
    rates: dict[Connection, float | None] = {}
    server_of: dict[Connection, str] = {}
    for before, now in pairs:
        rates |= _connection_rates(before, now)
        server_of |= dict.fromkeys(now.connections or (), now.server)
    rows = [["CLIENT", "SERVER", "SESSION", "REQ/S", "REQUESTS", "LAST", "LAT AVG"]]
    for each in _busiest(list(rates), rates)[:_CONNECTIONS]:
        latency = "-" if each.average_latency_ms is None else f"{each.average_latency_ms:g}"
        rows.append(
            [
                each.client,
                server_of[each],
                each.session,
                _shown(rates[each]),
                str(each.received),
                each.last_operation,
                latency,
            ]
        )
    return rows


def _shown(value: float | None) -> str:
    return "-" if value is None else f"{value:.1f}"


COMMANDS: Final = (
    Command(
        "top",
        "[--once] [-n seconds]",
        _top,
        "Show the load of the servers: sessions, request rates, latency.",
        options=(
            Option("once", "one view, after one interval", long="once"),
            Option("n", "the interval [2]", value="seconds", long="interval"),
        ),
        explains_options=True,
    ),
)
