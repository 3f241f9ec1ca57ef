"""The arguments and options of the commands for a coordination server."""

import click

from corral.cli.options import bundle, option_group
from corral.ops.processes.server_arguments import ServerArguments

configuration_options = option_group(
    click.argument("arguments", nargs=-1, metavar="[ZOO_CFG | PORT DATADIR [TICKTIME] [MAXCNXNS]]"),
    click.option("--port", type=click.IntRange(0, 65535), help="Listen on this port (clientPort)."),
    click.option("--data-dir", metavar="DIR", help="Keep the data in this directory (dataDir)."),
    click.option("--host", metavar="ADDRESS", help="Listen on this address (clientPortAddress)."),
    bundle("args", ServerArguments),
)


wait_option = click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(0, min_open=True),
    metavar="SECONDS",
    help="How long each start or stop may take, while the process lives.  [default: 600]",
)
