"""Says what to write for the options of kcat, rpk and Kafka's console tools that ``corral topic`` does not have."""

from __future__ import annotations

from typing import Final

import click

_ADVICE: Final = {
    "-t --topic": "the topic is an argument, as in `{command} TOPIC`",
    "-C -P -u": "leave it out",
    "--from-beginning": "leave it out: without --from, reading starts at the beginning",
    "--max-messages": "use --count",
    "--brokers": "use --bootstrap-server",
    "-F --config --consumer.config --producer.config": "use --command-config",
    "--consumer-property --producer-property --acks": "use -X NAME=VALUE",
    "--property": "see --key-separator, and for consume --format",
    "-s --use-schema-registry": "use --schema-registry or --schema",
    "-l": "the file is an argument, as in `corral topic produce TOPIC FILE`",
    "-f --format": "see --key-separator, --delimiter and --input-format",
    "--tombstone": "use --null ''",
}


class TopicCommand(click.Command):
    """A command that users of other tools try with the options that they know."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """See click."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            for spellings, advice in _ADVICE.items():
                if error.option_name in spellings.split():
                    message = f"there is no option {error.option_name}: {advice.format(command=ctx.command_path)}"
                    raise click.UsageError(message, ctx) from None
            raise
