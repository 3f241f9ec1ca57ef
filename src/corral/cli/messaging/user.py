"""``corral user``: the users that log in to brokers with SCRAM (KIP-554)."""

from __future__ import annotations

import os
import secrets
from typing import Final

import click

from corral.cli.messaging.cluster import Cluster, cluster_options
from corral.cli.messaging.direct import DirectClient, check, direct_client
from corral.cli.messaging.output import json_option, print_rows
from corral.cli.shell.client_configuration import PASSWORD_VARIABLE
from corral.kafka.protocol.messages.security import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from corral.kafka.security.scram import ITERATIONS_MAX, MECHANISMS
from corral.sasl.scram import ITERATIONS_MIN, salt_password

_NUMBERS: Final = {name: number for number, name in MECHANISMS.items()}
_SALT_BYTES: Final = 32


@click.group()
def user() -> None:
    """Work with the SCRAM users of any cluster that speaks Kafka's protocol."""


@user.command()
@click.argument("name")
@click.option("--mechanism", type=click.Choice(list(_NUMBERS)), default="SCRAM-SHA-512", show_default=True)
@click.option("--iterations", type=click.IntRange(ITERATIONS_MIN, ITERATIONS_MAX), default=8192, show_default=True)
@cluster_options
def create(cluster: Cluster, name: str, mechanism: str, iterations: int) -> None:
    """Create a user, or change its password for one mechanism.

    The command asks for the password, or takes it from $CORRAL_PASSWORD. It sends only a salted hash.
    """
    password = os.environ.get(PASSWORD_VARIABLE)
    if password is None:
        password = click.prompt(f"Password of {name}", hide_input=True, confirmation_prompt=True, err=True)
    if not password:
        raise click.ClickException("the password is empty")
    salt = secrets.token_bytes(_SALT_BYTES)
    credential = ScramCredentialUpsertion(
        name=name,
        mechanism=_NUMBERS[mechanism],
        iterations=iterations,
        salt=salt,
        salted_password=salt_password(mechanism, password, salt, iterations),
    )
    with direct_client(cluster) as client:
        _alter(client, AlterUserScramCredentialsRequest(upsertions=[credential]))
    click.echo(f"{name}: can log in with {mechanism}")


@user.command("list")
@json_option
@cluster_options
def list_users(cluster: Cluster, as_json: bool) -> None:
    """List the users and their mechanisms."""
    with direct_client(cluster) as client:
        rows = [
            (result.user, MECHANISMS.get(credential.mechanism, "unknown"), credential.iterations)
            for result in _describe(client)
            for credential in result.credential_infos
        ]
    print_rows(("USER", "MECHANISM", "ITERATIONS"), sorted(rows), as_json=as_json)


@user.command()
@click.argument("name")
@cluster_options
def delete(cluster: Cluster, name: str) -> None:
    """Delete all passwords of a user. Its ACLs and its open connections stay."""
    with direct_client(cluster) as client:
        credentials = [info for result in _describe(client) if result.user == name for info in result.credential_infos]
        if not credentials:
            raise click.ClickException(f"there is no SCRAM user {name}; see `corral user list`")
        # Apache's brokers refuse two changes of one user in a request.
        for credential in credentials:
            deletion = ScramCredentialDeletion(name=name, mechanism=credential.mechanism)
            _alter(client, AlterUserScramCredentialsRequest(deletions=[deletion]))
    click.echo(f"{name}: deleted")


def _describe(client: DirectClient) -> list[DescribeUserScramCredentialsResult]:
    request = DescribeUserScramCredentialsRequest(users=None)
    response = client.ask_controller(request, DescribeUserScramCredentialsResponse)
    check(response.error_code, response.error_message)
    for result in response.results:
        check(result.error_code, result.error_message)
    return response.results


def _alter(client: DirectClient, request: AlterUserScramCredentialsRequest) -> None:
    for result in client.ask_controller(request, AlterUserScramCredentialsResponse).results:
        check(result.error_code, result.error_message)
