"""Completes commands, options, and paths, for which it asks the server."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

from prompt_toolkit.completion import Completer, Completion

from corral.client import ClientClosedError, KeeperError
from corral.client.errors import ReplyTooLargeError
from corral.system import timeouts

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterable

    from prompt_toolkit.completion import CompleteEvent
    from prompt_toolkit.document import Document

    from corral.cli.shell.shell import Command, Shell

_CURRENT: Final = re.compile(r"""(?:^|\s)(?:(?P<quote>["'])(?P<quoted>[^"']*)|(?P<plain>\S*))$""")
_SPECIAL: Final = re.compile(r"""[\s"']""")


class ShellCompleter(Completer):
    """Completes the word before the cursor."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """Nothing: only :meth:`get_completions_async` can ask a server."""
        return ()

    async def get_completions_async(
        self, document: Document, complete_event: CompleteEvent
    ) -> AsyncGenerator[Completion, None]:
        """The completions of the word before the cursor."""
        before, commands = document.text_before_cursor, self._shell.commands
        current = _CURRENT.search(before)
        if current is None:
            return
        quote = current["quote"] or ""
        word = current["quoted"] if quote else current["plain"]
        name = before.split(maxsplit=1)[0] if before.strip() else ""
        if not before[: current.start()].strip() and not quote:
            found = [each for each in sorted(commands) if each.startswith(word)]
        elif word.startswith("/"):
            found = await self._paths(word)
        elif word.startswith("-"):
            found = [each for each in _options(commands.get(name)) if each.startswith(word)]
        else:
            values = {"printwatches": ("on", "off"), "help": sorted(commands)}
            found = [each for each in values.get(name, ()) if each.startswith(word)]
        for each in found:
            text = each if quote else _quoted(each)
            yield Completion(text, start_position=-len(word), display=each)

    async def _paths(self, word: str) -> list[str]:
        parent, _, begun = word.rpartition("/")
        if "//" in word or not self._shell.state.is_connected:
            return []
        try:
            async with asyncio.timeout(timeouts.probe_s()):
                names = await self._shell.client.get_children(parent or "/")
        except (KeeperError, ClientClosedError, ReplyTooLargeError, TimeoutError):
            return []
        return [f"{parent}/{name}" for name in sorted(names) if name.startswith(begun)]


def _options(command: Command | None) -> list[str]:
    if command is None:
        return []
    options = sorted(command.options, key=lambda option: option.name.lower())
    return [f"-{option.name}" if option.long is None else f"--{option.long}" for option in options]


def _quoted(text: str) -> str:
    """The text with an opening quote if it needs one. The user types the closing one."""
    if not _SPECIAL.search(text):
        return text
    return f"'{text}" if '"' in text else f'"{text}'
