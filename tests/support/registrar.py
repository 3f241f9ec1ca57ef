"""The registry's rules without brokers and HTTP."""

import asyncio

from corral.registry.catalog import Catalog
from corral.registry.records import Definition, Reference, schema_record
from corral.registry.registrar import Registrar, Submission


class MemoryRegistry:
    """It is the registrar's store, too."""

    def __init__(self, level="BACKWARD"):
        self.catalog = Catalog()
        self.registrar = Registrar(self, level, self._offload)
        self.lock = asyncio.Lock()
        self.calls_under_lock = 0
        """Of the parsers and comparisons."""

    async def _offload(self, function, *arguments):
        self.calls_under_lock += self.lock.locked()
        return function(*arguments)

    async def write(self, decide):
        async with self.lock:
            changes, result = await decide()
            for change in changes:
                self.catalog.apply(*change)
            return result

    def plant(self, subject, kind, text, references=()):
        """Add a version with exactly this text, as another registry would. Returns a reference to it."""
        number = len(self.catalog.history(subject)) + 1
        fields = {"id": self.catalog.max_id + 1, **Definition(kind, text, tuple(references)).to_json()}
        self.catalog.apply(*schema_record(subject, number, fields))
        return Reference(subject, subject, number)

    async def register(self, subject, kind, text, references=(), **options):
        return await self.registrar.register(Submission(subject, Definition(kind, text, tuple(references)), **options))
