"""Prints the status of the members of an ensemble or cluster."""

from collections.abc import Sequence
from typing import Final

import click

from corral.cli.reporter import TERMINAL
from corral.ops.cluster.control import reason_not_serving, report
from corral.ops.cluster.members import Health, Member

COLUMNS: Final = ("SERVER", "MODE", "ZXID", "CLIENTS", "ADDRESS")


def print_members(members: Sequence[Member], found: Sequence[Health]) -> None:
    """Print a table with the status of all members, and why some statuses are unknown."""
    rows: list[Sequence[str]] = [COLUMNS]
    for member, health in zip(members, found, strict=True):
        each = health.status
        if each is None:
            rows.append((member.name, "unknown", "", "", ""))
            continue
        clients = "" if each.clients is None else str(each.clients)
        rows.append((member.name, each.mode or reason_not_serving(health), each.zxid or "", clients, each.address))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        click.echo("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    for member, health in zip(members, found, strict=True):
        report(TERMINAL, member, (health.error or "").splitlines())
