"""What settings mean, in a sentence each, for clients that ask for it. The texts are in ``descriptions.tsv``."""

from __future__ import annotations

import functools
from pathlib import Path

from corral.kafka.metadata.topic_configs import BROKER_KEYS


@functools.cache
def descriptions() -> dict[str, str]:
    """The settings of topics, groups and brokers that have an effect, by key."""
    text = Path(__file__).with_name("descriptions.tsv").read_text("utf-8")
    found = dict(line.split("\t") for line in text.splitlines())
    defaults = {
        key.name: f"The value of {topic_key} for topics that do not set it. {found[topic_key]}"
        for topic_key, keys in BROKER_KEYS.items()
        for key in keys
    }
    return defaults | found
