"""The options that several commands have, and the means to declare groups of options."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

existing_file: Final = click.Path(exists=True, dir_okay=False, path_type=Path)
any_file: Final = click.Path(dir_okay=False, path_type=Path)

json_option = click.option("--json", "as_json", is_flag=True, help="Print one JSON object for each row.")
dry_run_option = click.option("--dry-run", is_flag=True, help="Only print what would happen.")
client_configuration_option = click.option(
    "--client-configuration",
    metavar="FILE",
    type=existing_file,
    help="TLS and authentication for the coordination service, as zkCli takes them.",
)


def log_level_option(default: str = "info") -> Decorator:
    """The argument for ``log_to_stderr``."""
    levels = click.Choice(("debug", "info", "warning", "error"), case_sensitive=False)
    return click.option("--log-level", type=levels, default=default, show_default=True)


def option_group(*options: Decorator) -> Decorator:
    """Several options as one decorator, in the order of the help."""
    return lambda command: functools.reduce(lambda inner, option: option(inner), reversed(options), command)


def bundle(name: str, kind: type[Any]) -> Decorator:
    """Pass the options that are fields of a NamedTuple to a command as one argument."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(command)
        def with_bundle(**options: Any) -> Any:
            fields = {field: options.pop(field) for field in kind._fields if field in options}
            return command(**options, **{name: kind(**fields)})

        return with_bundle

    return decorate


def split_names(context: click.Context, option: click.Parameter, text: str | None) -> tuple[str, ...]:
    """The callback of an option that takes different names with commas between them."""
    names = () if text is None else tuple(name.strip() for name in text.split(","))
    if len(set(names)) < len(names):
        raise click.BadParameter(f"{text!r} has a name twice")
    return names


def parse_settings(given: tuple[str, ...]) -> dict[str, str]:
    """Settings, each written as NAME=VALUE."""
    settings = {}
    for text in given:
        name, separator, value = text.partition("=")
        if not separator:
            raise click.BadParameter(f"{text!r} is not NAME=VALUE")
        settings[name.strip()] = value.strip()
    return settings
