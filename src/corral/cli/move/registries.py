"""The options that say where the schema registries of a move, a backup or a restore are."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any

import click

from corral.registry.copying.checking import RegistryOptions
from corral.schemas.kinds import SchemaError
from corral.schemas.registry import check_registry
from corral.system.settings.registry import DEFAULT_TOPIC

if TYPE_CHECKING:
    from collections.abc import Callable


def _parse_url(_: click.Context, __: click.Parameter, url: str | None) -> str | None:
    try:
        return None if url is None else check_registry(url)
    except SchemaError as error:
        raise click.BadParameter(str(error)) from None


def registry_options(
    *, source: bool = True, target: bool = True, registers: bool = False
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """The options for these sides. The command gets them as its argument ``registries``."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def with_registries(
            *arguments: Any,
            schemas_topic: str,
            from_registry: str | None = None,
            to_registry: str | None = None,
            register_schemas: bool = False,
            **more: Any,
        ) -> Any:
            if register_schemas and to_registry:
                raise click.UsageError("--register-schemas writes to the target's topic, so it takes no --to-registry")
            registries = RegistryOptions(from_registry, to_registry, schemas_topic, register_schemas)
            return command(*arguments, registries=registries, **more)

        def url_option(name: str, whose: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
            help_text = f"The schema registry of {whose}, if it does not keep its topic in their cluster."
            return click.option(name, metavar="URL", callback=_parse_url, help=help_text)

        result: Callable[..., Any] = click.option(
            "--schemas-topic",
            default=DEFAULT_TOPIC,
            show_default=True,
            metavar="NAME",
            help="The topic in which registries keep their schemas.",
        )(with_registries)
        if registers:
            help_text = "Add the schemas that the records use to the target's registry, each under its id."
            result = click.option("--register-schemas", is_flag=True, help=help_text)(result)
        if target:
            result = url_option("--to-registry", "the consumers at the target")(result)
        return url_option("--from-registry", "the producers at the source")(result) if source else result

    return decorate
