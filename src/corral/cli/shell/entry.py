"""The command line of ``corral shell``."""

from __future__ import annotations

import asyncio
import io
import logging
import os
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from corral.cli.advice import complete_advice
from corral.cli.options import any_file
from corral.cli.shell.arguments import split
from corral.cli.shell.errors import CommandError
from corral.cli.shell.output import Output
from corral.cli.shell.registry import COMMANDS
from corral.cli.shell.shell import Connecting, Shell
from corral.system import timeouts
from corral.system.input_files import FILE_BYTES_MAX, TooLargeError, read_line

if TYPE_CHECKING:
    from collections.abc import Sequence
    from ssl import SSLContext

    from corral.client.security import KerberosLogin, Login

_BEFORE_PROMPT_S: Final = 1.0
"""An interactive shell shows its prompt after this time, even without a connection."""


@click.command(
    context_settings={"allow_interspersed_args": False},
    epilog="Without a COMMAND, commands are read from the terminal, or one per line from standard input.",
)
@click.option(
    "--server",
    "--zookeeper",
    "-server",
    "hosts",
    default="localhost:2181",
    metavar="HOST:PORT,...[/CHROOT]",
    show_default=True,
)
@click.option(
    "--timeout",
    "-timeout",
    "timeout_ms",
    type=click.IntRange(min=1),
    default=30_000,
    show_default=True,
    metavar="MS",
    help="The session timeout to ask for.",
)
@click.option("-r", "--read-only", is_flag=True, help="Also accept a server that has lost its ensemble.")
@click.option(
    "--wait-for-connection",
    "-waitforconnection",
    is_flag=True,
    help="Wait for a server for the whole timeout.",
)
@click.option(
    "--client-configuration",
    "-client-configuration",
    "client_configuration",
    metavar="FILE",
    type=any_file,
    help="The properties of a Java client: zookeeper.client.secure, zookeeper.ssl.*, java.security.auth.login.config.",
)
@click.option("--tls", "uses_tls", is_flag=True, help="Connect with TLS.")
@click.option(
    "--ca",
    "authorities",
    metavar="FILE",
    type=any_file,
    help="With TLS: the authorities that sign the certificates of servers, as a PEM file.",
)
@click.option(
    "--certificate",
    metavar="FILE",
    type=any_file,
    help="With TLS: your certificate and its private key, as one PEM file.",
)
@click.option("--user", metavar="NAME", help="Log in with SASL. CORRAL_PASSWORD has the password, or you are asked.")
@click.option("--json", "as_json", is_flag=True, help="Print each result as one line of JSON.")
@click.option("--dry-run", is_flag=True, help="Commands that delete only print what they would delete.")
@click.argument("words", metavar="[COMMAND] [ARGUMENT]...", nargs=-1, type=click.UNPROCESSED)
def shell(
    hosts: str,
    timeout_ms: int,
    *,
    read_only: bool,
    wait_for_connection: bool,
    client_configuration: Path | None,
    uses_tls: bool,
    authorities: Path | None,
    certificate: Path | None,
    user: str | None,
    as_json: bool,
    dry_run: bool,
    words: tuple[str, ...],
) -> None:
    """Read and change the data of a service: all commands of Apache's zkCli, and more. `help` lists them.

    The exit status is that of the last command: 0, 1 if it failed, 127 if there is no such command.
    """
    security: tuple[SSLContext | None, Login | KerberosLogin | None] = None, None
    if client_configuration or uses_tls or authorities or certificate or user:
        # Imported here because other commands start sooner without it.
        from corral.cli.shell.client_configuration import read_options

        security = read_options(
            client_configuration, uses_tls=uses_tls, authorities=authorities, certificate=certificate, user=user
        )
    if not words and sys.stdin is None:
        raise click.UsageError("no command, and no standard input to read commands from")
    # The shell prints its own messages instead of the client's log.
    logging.getLogger("corral.client").addHandler(logging.NullHandler())
    timeout = timeout_ms / 1000
    # Even without --wait-for-connection it waits a little, because a server may just be starting.
    connect_timeout = timeout if wait_for_connection else min(timeout, timeouts.query_s())
    connecting = Connecting(timeout, connect_timeout, read_only, *security)
    made = Shell(Output(as_json=as_json), connecting, COMMANDS, dry_run=dry_run)
    for stream, errors in ((sys.stdin, "surrogateescape"), (sys.stdout, "backslashreplace")):
        if isinstance(stream, io.TextIOWrapper):
            # Data may be any bytes, also those that are not text. Results must be printable with any locale.
            stream.reconfigure(errors=errors)
    try:
        if not words and sys.stdin.isatty() and sys.stdout.isatty():
            _interact(made, hosts, patience=timeout if wait_for_connection else _BEFORE_PROMPT_S)
        else:
            asyncio.run(_serve(made, hosts, words))
    except BrokenPipeError:
        # The reader of the results has ended, as with head(1). Without this, Python would print an error when it
        # flushes the output.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(1)
    sys.exit(made.status)


def _interact(made: Shell, hosts: str, patience: float) -> None:
    # Only an interactive shell needs these libraries, which take time to load.
    from corral.cli.shell.interactive import interact

    asyncio.run(interact(made, hosts, patience))


async def _serve(made: Shell, hosts: str, words: Sequence[str]) -> None:
    """Run one command, or the lines of standard input."""
    try:
        if len(words) == 1 and words[0] not in COMMANDS:
            # The whole command in quotes: corral shell 'ls /'.
            words = split(words[0]) or words
        if not words or made.needs_server(words):
            await made.connect(hosts, quietly=True)
        if words:
            await made.execute(words)
            if not made.status:
                for effect in made.passing_effects(words):
                    made.output.message(
                        complete_advice(
                            f"{effect} ended with this command; run `corral shell` without a command to keep it."
                        )
                    )
            return
        while not made.is_over and (line := await _next_line()):
            await made.execute_line(line.rstrip("\r\n"))
    except CommandError as error:
        made.output.error(str(error), error.hint)
        made.status = error.status
    finally:
        await made.leave()


async def _next_line() -> str:
    """A line of standard input; ``""`` at its end.

    The thread that reads it ends with the process, so that a wait for input does not delay the end of the shell.
    """
    loop = asyncio.get_running_loop()
    arrival: asyncio.Future[str] = loop.create_future()

    def arrive(line: str | CommandError) -> None:
        if arrival.done():
            return
        if isinstance(line, CommandError):
            arrival.set_exception(line)
        else:
            arrival.set_result(line)

    def read() -> None:
        line: str | CommandError
        try:
            line = read_line(sys.stdin, FILE_BYTES_MAX)
        except TooLargeError as error:
            line = CommandError(f"standard input: {error}")
        except OSError as error:
            click.echo(f"standard input: {error}", err=True)
            line = ""
        with suppress(RuntimeError):
            # The loop may have ended.
            loop.call_soon_threadsafe(arrive, line)

    threading.Thread(target=read, name="corral-shell-input", daemon=True).start()
    return await arrival
