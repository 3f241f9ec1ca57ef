"""``corral schema``: subjects and versions, in any registry with Confluent's REST API."""

from __future__ import annotations

import functools
import sys
from typing import TYPE_CHECKING, Any, Final

import click

from corral.cli.confirmation import confirm_deletion, yes_option
from corral.cli.options import dry_run_option, existing_file, json_option
from corral.cli.output import print_json, print_rows, printable, report_errors
from corral.cli.registry_option import registry_option
from corral.schemas import registry as client
from corral.schemas.files import read_source
from corral.schemas.kinds import SchemaError
from corral.system.input_files import read_input
from corral.system.json_text import is_document, lay_out

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_KINDS: Final = {"avro": "Avro", "protobuf": "Protobuf", "json": "JSON"}
_SUFFIXES: Final = {".avsc": "avro", ".proto": "protobuf", ".json": "json"}

_registry_option: Final = registry_option(
    envvar="CORRAL_SCHEMA_REGISTRY",
    default="http://127.0.0.1:8081",
    show_default=True,
    help="The registry, with USER:PASSWORD@ if it needs them; also from $CORRAL_SCHEMA_REGISTRY.",
)


def _file_options(command: Callable[..., None]) -> Callable[..., None]:
    @click.argument("subject")
    @click.argument("file", type=existing_file)
    @click.option("--type", "kind", type=click.Choice(list(_KINDS), False), help="[default: by the file's suffix]")
    @click.option(
        "--reference", "references", multiple=True, metavar="NAME=SUBJECT:VERSION", help="A version that FILE imports."
    )
    @functools.wraps(command)
    def with_schema(file: Path, kind: str | None, references: tuple[str, ...], **others: Any) -> None:
        kind = kind or _SUFFIXES.get(file.suffix.lower())
        if kind is None:
            raise click.UsageError(f"{file} does not end in {', '.join(_SUFFIXES)}: name its --type")
        with report_errors(OSError, SchemaError, UnicodeError):
            text, imports = read_source(file, read_input(file), is_protobuf=kind == "protobuf")
        command(draft=client.Draft(_KINDS[kind], text, imports, [*map(_reference, references)]), **others)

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
    """Print whether the subject's compatibility level allows FILE. The exit status is 1 if not."""
    if problems := client.check_compatibility(registry, subject, draft):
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
