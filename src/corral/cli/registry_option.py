"""The option ``--schema-registry`` of the commands for records and schemas."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.output import report_errors
from corral.cli.vocabulary import TermOption
from corral.schemas.kinds import SchemaError
from corral.schemas.registry import check_registry

if TYPE_CHECKING:
    from collections.abc import Callable

_ADDRESS_HELP: Final = "The URLs of its instances, or a file of client properties with a login and TLS."


def registry_option(**attributes: Any) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """The command gets the checked address, or None, as ``registry``. A SchemaError becomes its error message."""
    attributes["help"] += f" {_ADDRESS_HELP}"

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @click.option(
            "--schema-registry",
            "registry",
            cls=TermOption,
            aliases=("-r",),
            metavar="URL,…|FILE",
            **attributes,
        )
        @functools.wraps(command)
        def with_registry(registry: str | None, **others: Any) -> None:
            with report_errors(SchemaError):
                command(registry=None if registry is None else check_registry(registry), **others)

        return with_registry

    return decorate
