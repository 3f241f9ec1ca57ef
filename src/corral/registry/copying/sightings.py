"""Collects the schema ids that the records of topics use. This has no I/O."""

from __future__ import annotations

from collections import defaultdict
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from corral.registry.copying.frames import (
    id_of,
    is_in_header,
    mentions_in_batch,
    mentions_in_record,
    part_of,
    read_mentions,
)

if TYPE_CHECKING:
    from collections.abc import Container

    from corral.registry.copying.known import Schemas
    from corral.schemas.framing import Headers

_LIKELY_ID_MAX: Final = 1 << 24
"""Without a list of all ids, a larger one counts as binary data. Registries count from 1, or from 100,001."""
_USES_MAX: Final = 10_000
"""Without such a list, binary data can look like any number of ids."""
_UNLISTED_MAX: Final = 16
"""Of each topic. With such a list, other ids only lead to one warning."""
_SAMPLES_MAX: Final = 16
_SAMPLE_BYTES: Final = 64 << 10
_SAMPLED_FIRST_BYTES: Final = 256 << 10
_SAMPLED_SHARE: Final = 1 / 500


class Depth(Enum):
    """How many records have to be looked at. A compressed batch must be unpacked for that."""

    UNLISTED = auto()
    """Every id of the source's registry means the same on both sides. A sample is searched for other ids."""
    SAMPLE = auto()
    """A registry is unknown, so the worst result is a warning."""
    ALL = auto()


class Use(NamedTuple):
    """A topic has records that may name a schema; see :mod:`corral.registry.copying.frames`."""

    topic: str
    mention: bytes

    @property
    def subject(self) -> str:
        """The subject that serializers choose by default."""
        return f"{self.topic}-{part_of(self.mention)}"

    def __str__(self) -> str:
        name = id_of(self.mention)
        return f"the {part_of(self.mention)}s of {self.topic} use the schema {'id ' * isinstance(name, int)}{name}"


class Sampler:
    """Chooses the first batches of each topic, and then a small share."""

    def __init__(self) -> None:
        self._credits: dict[str, float] = {}
        self._unlisted: defaultdict[str, set[bytes]] = defaultdict(set)

    def takes_unlisted(self, use: Use) -> bool:
        """Whether a use is among the first few of its topic whose ids the source's registry lacks."""
        mentions = self._unlisted[use.topic]
        if len(mentions) < _UNLISTED_MAX:
            mentions.add(use.mention)
        return use.mention in mentions

    def takes(self, topic: str, size: int) -> bool:
        credit = self._credits.get(topic, _SAMPLED_FIRST_BYTES) + size * _SAMPLED_SHARE
        self._credits[topic] = credit - size if credit > 0 else credit
        return credit > 0


class Sightings:
    """The uses of the source's schemas, each with a few different keys or values."""

    def __init__(
        self, source: Schemas, depth: Depth, settled: Container[Use] = (), sampler: Sampler | None = None
    ) -> None:
        """The ``settled`` uses are left out."""
        self.samples: dict[Use, set[bytes]] = {}
        self.depth = depth
        self._source = source
        self._settled = settled
        self._sampler = sampler or Sampler()
        self._last: tuple[str, bytes] | None = None
        """The topic and the prefix of a value, if that needs no further sample."""

    def add_batch(self, topic: str, batch: bytes | bytearray) -> None:
        """Raises ProtocolError."""
        if self.depth is not Depth.ALL and not self._sampler.takes(topic, len(batch)):
            return
        uses = (Use(topic, mention) for mention in mentions_in_batch(batch))
        # Reading the records is slow, so one batch has to give the samples.
        if new := {use.mention for use in uses if use not in self.samples and self._is_wanted(use)}:
            for mention, data in read_mentions(batch):
                if mention in new:
                    self._add(Use(topic, mention), data)

    def add_record(self, topic: str, key: bytes | None, value: bytes | None, headers: Headers | None) -> None:
        if not headers and (not key or key[0] > 1) and (not value or value[0] > 1 or (topic, value[:5]) == self._last):
            return
        for mention, data in mentions_in_record(key, value, headers or ()):
            use = Use(topic, mention)
            if not ((use in self.samples or self._is_wanted(use)) and self._add(use, data)) and mention[:2] == b"v\0":
                self._last = topic, mention[1:]

    def _add(self, use: Use, data: bytes) -> bool:
        """Returns whether the sample was needed."""
        samples = self.samples.setdefault(use, set())
        if len(samples) >= _SAMPLES_MAX or sum(map(len, samples)) > _SAMPLE_BYTES:
            return False
        samples.add(data)
        return True

    def _is_wanted(self, use: Use) -> bool:
        if use in self._settled:
            return False
        source, name = self._source, id_of(use.mention)
        if name in source.by_name or (use.subject, name) in source.in_contexts:
            return self.depth is not Depth.UNLISTED
        is_likely = is_in_header(use.mention) or (isinstance(name, int) and 0 < name < _LIKELY_ID_MAX)
        if is_likely and source.is_listed and source.is_known:
            return self._sampler.takes_unlisted(use)
        return is_likely and len(self.samples) < _USES_MAX
