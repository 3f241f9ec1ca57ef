"""``corral timeline query``: a statement of Druid's SQL over the datasources in a folder."""

from __future__ import annotations

import itertools
import sys
from typing import TYPE_CHECKING, Any

import click

from corral.cli.advice import complete_advice
from corral.cli.csv_output import CsvCells, spreadsheet_option
from corral.cli.options import json_option
from corral.cli.output import print_rows, write_line
from corral.cli.timeline.options import with_data
from corral.cli.timeline.serve import spark_option
from corral.system.input_files import read_stream

if TYPE_CHECKING:
    from pathlib import Path


@click.command()
@click.argument("sql")
@click.option("--csv", "as_csv", is_flag=True, help="Print comma-separated values, with a line of names.")
@spreadsheet_option
@click.option("--time-zone", metavar="NAME", help="Such as Europe/Zurich, for times and days.  [default: UTC]")
@spark_option
@json_option
@with_data
def query(
    home: Path, sql: str, as_csv: bool, for_spreadsheet: bool, as_json: bool, time_zone: str | None, spark: str | None
) -> None:
    """Answer a statement of Apache Druid's SQL. With - it is read from standard input.

    The tables are the datasources. No server is needed, and the datasources may be written meanwhile.
    """
    from corral.system.clock import Clock
    from corral.timeline.http.formats import Headers, Writer
    from corral.timeline.spark.opening import open_database
    from corral.timeline.sql.statement import prepare, run

    if as_csv and as_json:
        raise click.UsageError("--csv and --json exclude each other")
    if for_spreadsheet and not as_csv:
        raise click.UsageError("--spreadsheet needs --csv")
    if not home.is_dir():
        raise click.ClickException(f"there are no datasources: {home} does not exist")
    text = _read_statement() if sql == "-" else sql
    context: dict[str, Any] = {"sqlTimeZone": time_zone}
    with open_database(home, spark) as database:
        statement = prepare(database, text, now_ms=Clock().wall_ms(), context=context, shows_estimates=True)
        for warning in statement.warnings:
            click.echo(complete_advice(f"Warning: {warning}"), err=True)
        with run(database, statement) as result:
            writer = Writer(result, statement, "csv" if as_csv else "objectLines", Headers())
            if not (as_csv or as_json):
                print_rows(
                    result.columns, [row for rows in result.pieces() for row in writer.convert(rows)], as_json=False
                )
                return
            cells = CsvCells(for_spreadsheet=for_spreadsheet)
            pieces = (list(map(cells.row, rows)) if as_csv else rows for rows in result.pieces())
            header = writer.write_names(cells.row(result.columns)) if as_csv else ""
            for piece in itertools.chain([header], map(writer.write, pieces)):
                if piece:
                    write_line(piece.removesuffix("\n"))


def _read_statement() -> str:
    try:
        return read_stream(sys.stdin.buffer, name="standard input").decode(sys.stdin.encoding).removeprefix("\ufeff")
    except OSError as error:
        raise click.ClickException(str(error)) from None
    except UnicodeError:
        raise click.ClickException(f"the statement on standard input is not in {sys.stdin.encoding}") from None
