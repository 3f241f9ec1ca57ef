"""``corral schema``: subjects and versions, in any registry with Confluent's REST API."""

from __future__ import annotations

import functools
import sys
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.confirmation import confirm, confirm_deletion, yes_option
from corral.cli.options import dry_run_option, existing_file, json_option
from corral.cli.output import print_error, print_json, print_rows, printable, report_errors
from corral.cli.registry_option import registry_option
from corral.registry.drafts import check_draft
from corral.registry.policies import IMPORT, LEVEL, LEVELS, MODES
from corral.schemas import registry as client
from corral.schemas.files import read_source
from corral.schemas.kinds import SchemaError
from corral.system.input_files import read_input
from corral.system.json_text import is_document, lay_out
from corral.system.settings.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_KINDS: Final = {"avro": "Avro", "protobuf": "Protobuf", "json": "JSON"}
_SUFFIXES: Final = {".avsc": "avro", ".proto": "protobuf", ".json": "json"}

_registry_option: Final = registry_option(
    envvar="CORRAL_SCHEMA_REGISTRY",
    default="http://127.0.0.1:8081",
    show_default=True,
    help="The registry; also from $CORRAL_SCHEMA_REGISTRY.",
)


def _file_options(command: Callable[..., None]) -> Callable[..., None]:
    @click.argument("subject")
    @click.argument("file", type=existing_file)
    @click.option("--type", "kind", type=click.Choice(list(_KINDS), False), help="[default: by the file's suffix]")
    @click.option(
        "--reference", "references", multiple=True, metavar="NAME=SUBJECT:VERSION", help="A version that FILE imports."
    )
    @click.option("--normalize", is_flag=True, help="The order of keys, fields and imports does not count.")
    @functools.wraps(command)
    def with_schema(file: Path, kind: str | None, references: tuple[str, ...], normalize: bool, **others: Any) -> None:
        kind = kind or _SUFFIXES.get(file.suffix.lower())
        if kind is None:
            raise click.UsageError(f"{file} does not end in {', '.join(_SUFFIXES)}: name its --type")
        with report_errors(OSError, SchemaError, UnicodeError):
            text, imports = read_source(file, read_input(file), is_protobuf=kind == "protobuf")
        command(draft=client.Draft(_KINDS[kind], text, imports, [*map(_reference, references)], normalize), **others)

    return with_schema


def _reference(text: str) -> dict[str, Any]:
    name, _, target = text.partition("=")
    subject, _, version = target.rpartition(":")
    if not (name and subject and version.isdecimal()):
        raise click.BadParameter(f"{text!r} is not NAME=SUBJECT:VERSION", param_hint="--reference")
    return {"name": name, "subject": subject, "version": int(version)}


@click.group()
def schema() -> None:
    """Subjects and their versions, in any schema registry."""


@schema.command("list")
@click.argument("subject", required=False)
@json_option
@_registry_option
def list_(registry: str, subject: str | None, as_json: bool) -> None:
    """List the subjects, or the versions of one."""
    if subject is None:
        print_rows(["SUBJECT"], [[name] for name in client.list_subjects(registry)], as_json=as_json)
        return
    versions = [client.read_version(registry, subject, number) for number in client.list_versions(registry, subject)]
    rows = [[each.get("version"), each.get("id"), each.get("schemaType", "AVRO")] for each in versions]
    print_rows(["VERSION", "ID", "TYPE"], rows, as_json=as_json)


@schema.command()
@click.argument("subject", required=False)
@click.option("--version", type=click.IntRange(1), help="[default: the latest]")
@click.option("--id", "schema_id", type=click.IntRange(0), help="The id in a record, in place of a subject.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object with id, type and references.")
@_registry_option
def show(registry: str, subject: str | None, version: int | None, schema_id: int | None, as_json: bool) -> None:
    """Print a schema."""
    if subject is not None and schema_id is None:
        entry = client.read_version(registry, subject, version or "latest")
    elif schema_id is not None and subject is None and version is None:
        entry = client.read_by_id(registry, schema_id)
    else:
        raise click.UsageError("give either SUBJECT, perhaps with --version, or --id")
    if as_json:
        print_json(entry)
        return
    text = str(entry.get("schema", ""))
    text = lay_out(text) if is_document(text) else text.rstrip("\n")
    is_terminal = sys.stdout.isatty()
    click.echo("\n".join(map(printable, text.split("\n"))) if is_terminal else text)


@schema.command()
@_file_options
@_registry_option
def register(registry: str, subject: str, draft: client.Draft) -> None:
    """Add FILE to a subject, unless it is there.

    The imports of a .proto file are added too, each to the subject with its name.
    """
    click.echo(f"{subject}: id {client.register(registry, subject, *draft).id}")


@schema.command()
@_file_options
@_registry_option
def check(registry: str, subject: str, draft: client.Draft) -> None:
    """Print whether the subject's compatibility level allows FILE. The exit status is 1 if not.

    Each new or changed import of a .proto file is checked against its own subject. Nothing is registered.
    """
    problems = []
    with report_errors(ConfigError):
        for verdict in check_draft(registry, subject, draft):
            name = f"the import {verdict.subject}: " if verdict.is_import else ""
            problems += [name + problem for problem in verdict.problems]
            if verdict.is_import and not verdict.problems:
                print_error(printable(f"{name}would be a new version, and is compatible"))
    if problems:
        click.echo("\n  ".join([f"{subject}: not compatible", *map(printable, problems)]))
        raise click.exceptions.Exit(1)
    click.echo(f"{subject}: compatible")


@schema.command()
@click.argument("subject")
@click.option("--version", type=click.IntRange(1), help="[default: all]")
@click.option("--permanent", is_flag=True, help="After a soft deletion: records with these ids become unreadable.")
@dry_run_option
@yes_option
@_registry_option
def delete(registry: str, subject: str, version: int | None, permanent: bool, dry_run: bool, yes: bool) -> None:
    """Soft-delete a subject or a version. Its ids still work."""
    verb = "permanently deleted" if permanent else "soft-deleted"

    def preview() -> list[str]:
        numbers = [
            each for each in client.list_versions(registry, subject, deleted=permanent) if version in (None, each)
        ]
        if not numbers:
            raise click.ClickException(f"{subject} has no version {version}")
        return [f"{subject}: version {number} would be {verb}" for number in numbers]

    confirm_deletion(preview, dry_run=dry_run, yes=yes)
    for number in client.delete(registry, subject, version, permanent=permanent):
        click.echo(f"{subject}: version {number} {verb}")


@schema.command()
@click.argument("subject", required=False)
@click.option("--level", type=click.Choice(LEVELS, False), metavar="LEVEL", help=f"Set it: {', '.join(LEVELS)}.")
@click.option("--policy", type=click.Choice(("STRICT", "LENIENT"), False), help="Set the policy for JSON Schema.")
@click.option("--normalize/--no-normalize", default=None, help="Set whether all new schemas are normalized.")
@click.option("--reset", is_flag=True, help="Remove the settings, so that the defaults apply.")
@json_option
@_registry_option
def config(
    registry: str,
    subject: str | None,
    level: str | None,
    policy: str | None,
    normalize: bool | None,
    reset: bool,
    as_json: bool,
) -> None:
    """Print or set the compatibility level of a subject. Without SUBJECT, that of the registry."""
    given = {"compatibility": level, "compatibilityPolicy": policy, "normalize": normalize}
    body = {name: value for name, value in given.items() if value is not None}
    if body and reset:
        raise click.UsageError("--reset excludes --level, --policy and --normalize")
    _change_policy(registry, "config", subject, body, reset=reset)
    found = client.read_policy(registry, "config", subject)
    row = {
        "LEVEL": found.get(LEVEL),
        "POLICY": found.get("compatibilityPolicy") or "STRICT",
        "NORMALIZE": bool(found.get("normalize")),
    }
    _print_policy(registry, "config", subject, row, as_json=as_json)


@schema.command()
@click.argument("subject", required=False)
@click.option("--set", "new", type=click.Choice(MODES, False), metavar="MODE", help=f"One of {', '.join(MODES)}.")
@click.option("--force", is_flag=True, help="Set IMPORT although there are versions, and delete none.")
@click.option("--reset", is_flag=True, help="Remove the mode, so that the default applies.")
@yes_option
@json_option
@_registry_option
def mode(
    registry: str, subject: str | None, new: str | None, force: bool, reset: bool, yes: bool, as_json: bool
) -> None:
    """Print or set the mode of a subject. Without SUBJECT, that of the registry.

    Without --force, IMPORT needs subjects without versions, and deletes their soft-deleted versions permanently.
    """
    if new and reset:
        raise click.UsageError("--reset excludes --set")
    if force and new != IMPORT:
        raise click.UsageError("--force needs --set IMPORT")
    if new == IMPORT and not force and (erased := [*_erased_by_import(registry, subject)]):
        confirm("Delete?", lambda: erased, yes=yes)
    _change_policy(registry, "mode", subject, {"mode": new} if new else {}, reset=reset, force=force)
    row = {"MODE": client.read_policy(registry, "mode", subject).get("mode")}
    _print_policy(registry, "mode", subject, row, as_json=as_json)


def _erased_by_import(registry: str, subject: str | None) -> Iterator[str]:
    """A line for each subject whose versions the mode IMPORT would delete. A live version makes the registry refuse."""
    live, names = (
        [name for name in client.list_subjects(registry, deleted=deleted) if subject in (None, name)]
        for deleted in (False, True)
    )
    if not live and client.read_policy(registry, "mode", subject).get("mode") != IMPORT:
        yield from (f"{printable(name)}: its soft-deleted versions would be permanently deleted" for name in names)


def _change_policy(
    registry: str,
    resource: client.Resource,
    subject: str | None,
    body: dict[str, Any],
    *,
    reset: bool,
    force: bool = False,
) -> None:
    if subject == "":
        # A script's empty variable would otherwise change all subjects.
        raise click.UsageError("SUBJECT is empty")
    if body or (reset and (subject is None or client.has_own_policy(registry, resource, subject))):
        client.write_policy(registry, resource, subject, body or None, force=force)


def _print_policy(
    registry: str, resource: client.Resource, subject: str | None, row: dict[str, Any], *, as_json: bool
) -> None:
    scope = "subject" if subject is not None and client.has_own_policy(registry, resource, subject) else "global"
    values = [str(value).lower() if isinstance(value, bool) and not as_json else value for value in row.values()]
    print_rows([*row, "SCOPE"], [[*values, scope]], as_json=as_json)
