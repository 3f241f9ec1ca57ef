"""Prints the progress of operations."""

import functools
from typing import Final

import click

from corral.ops.reporter import Reporter

TERMINAL: Final = Reporter(click.echo, functools.partial(click.echo, err=True))
