"""Random requests of every API key and version, made from the declarations of the messages."""

from __future__ import annotations

import struct
from random import Random
from typing import Any

from corral.kafka.protocol.schema import Message, Struct
from corral.kafka.protocol.structs import Field
from corral.kafka.records.batch import Record, build_batch

TOPICS = ["a", "b", "c.d", "c_d", "__consumer_offsets"]
ODD_TEXTS = [
    *(
        "",
        ".",
        "..",
        "/",
        "a/b",
        "../x",
        "a/",
        "\0",
        "a\x01",
        "\n",
        " ",
        "*",
        "<default>",
        "%",
        "%2E",
        "é",
        "\U0001f600",
    ),
    *("\ufff0", "²", "-1", "--1", "9" * 5000, "(a+)+$", "(", "x" * 249, "x" * 250, "y" * 32767, "é" * 16383),
]
_TEXTS = {
    "group": ["g", "h", "share", "streams"],
    "member": ["", "m", "n"],
    "transactional": ["t", "u"],
    "protocol_type": ["consumer"],
    "principal": ["User:a", "User"],
    "entity_type": ["user", "client-id", "ip"],
    "entity_name": ["a", "192.0.2.1"],
    "regex": ["a.*", ".*"],
    "key": ["g", "producer_byte_rate", "retention.ms"],
    "value": ["1", "100000", "compact", "true", "nan"],
    "assignor": ["range", "uniform"],
    "host": ["*"],
}
"""Likely values by a part of the field's name, so that requests get past the first checks."""
_CONFIG_KEYS = ["retention.ms", "cleanup.policy", "max.message.bytes", "log.retention.ms", "share.isolation.level", "x"]
_BYTES = [
    b"",
    b"\0",
    b"\xff\xff",
    bytes(32),
    b"\0\0\0\0\0\1\0\1a\xff\xff\xff\xff",  # a subscription
    b"\0\0\0\0\0\1\0\1a\0\0\0\1\0\0\0\0\xff\xff\xff\xff",  # an assignment
    b"\0\3\x7f\xff\xff\xff",
]
_FLOATS = [0.0, 1e6, -1.0, 0.5, 1e308, float("inf"), float("nan")]
_LEARNED = {"member_id", "generation_id", "member_epoch", "protocol_name", "producer_id", "producer_epoch"}
_ALIASES = {
    "generation_id": "member_epoch",
    "generation_id_or_member_epoch": "member_epoch",
    "v3_and_below_producer_id": "producer_id",
    "v3_and_below_producer_epoch": "producer_epoch",
}


class Requests:
    """Makes requests. An address in one is always ``port`` on loopback, because a broker may connect to it."""

    def __init__(self, random: Random, topic_ids: list[bytes], port: int) -> None:
        self._random = random
        self._topic_ids = [*topic_ids, bytes(16), b"\1" * 16]
        self._port = port
        self._oddness = 0.0
        self._learned: dict[str, dict[str, Any]] = {}
        """By group or transactional id: what the broker has last said about a member or producer."""

    def make(self, kind: type[Message], version: int) -> Message:
        self._oddness = self._random.choice([0.0, 0.05, 0.05, 0.3])
        message = self._struct(kind, version, version in kind.FLEXIBLE)
        if "topology" in kind._fields and self._random.random() < 0.7:
            # Hardly any random request would be a valid one for joining a streams group.
            message.member_epoch, message.active_tasks, message.standby_tasks, message.warmup_tasks = 0, [], [], []
            for subtopology in message.topology.subtopologies if message.topology else ():
                subtopology.copartition_groups = subtopology.copartition_groups[:1]
                for topic in subtopology.state_changelog_topics:
                    topic.partitions = 0
        for name, field in kind._fields.items():
            value = self._learned.get(_owner(message), {}).get(_ALIASES.get(name, name))
            if value is not None and version in field.versions and self._random.random() < 0.8:
                setattr(message, name, value)
        return message

    def learn(self, request: Message, response: Message) -> None:
        """Use the ids and epochs of a response in later requests, which then reach the code for valid members."""
        if not getattr(response, "error_code", 0) or getattr(response, "member_id", None):
            learned = self._learned.setdefault(_owner(request), {})
            learned |= {
                _ALIASES.get(name, name): getattr(response, name) for name in _LEARNED & response._fields.keys()
            }

    def _struct(self, kind: type[Struct], version: int, is_flexible: bool) -> Any:
        made = kind()
        for name, field in kind._fields.items():
            if version not in field.versions and not (is_flexible and version in field.tagged):
                continue
            if version in field.nullable and self._random.random() < (0.8 if "instance_id" in name else 0.3):
                value = None
            elif field.is_array:
                count = self._random.choice([0, 1, 1, 1, 2, 3, 6])
                value = [self._value(kind, name, field, version, is_flexible) for _ in range(count)]
            else:
                value = self._value(kind, name, field, version, is_flexible)
            setattr(made, name, value)
        return made

    def _value(self, owner: type[Struct], name: str, field: Field, version: int, is_flexible: bool) -> Any:
        random, element = self._random, field.element
        if isinstance(element, type):
            return self._struct(element, version, is_flexible)
        if "port" in owner._fields and name in ("host", "host_name", "v0_host", "port"):
            return self._port if name == "port" else "127.0.0.1"
        if name in ("v0_host", "v0_port"):
            return self._port if name == "v0_port" else "127.0.0.1"
        is_odd = random.random() < self._oddness
        match element.code:
            case "?":
                return random.random() < 0.4
            case "d":
                return random.choice(_FLOATS)
            case "16s":
                return random.choice(self._topic_ids)
            case "":
                return self._text_or_bytes(owner, name, element.read.__name__, is_odd)
        bits = 8 * struct.calcsize(element.code)
        if element.code.isupper():
            return random.choice([0, 1, 2**bits - 1])
        if is_odd:
            return random.choice([-(2 ** (bits - 1)), 2 ** (bits - 1) - 1, -2, -3, 100])
        if name.endswith("_ms"):
            return (
                random.choice([0, 10, 10_000]) if "session" in name or "transaction" in name else random.choice([0, 10])
            )
        if name == "resource_pattern_type" or name == "permission_type":
            return random.choice([2, 3, 3, 4])
        if name == "iterations":
            return 4096
        return random.choice(
            [1, 2, 2, 3, 3, 4, 32] if bits == 8 and random.random() < 0.7 else [-1, -1, 0, 0, 0, 1, 1, 2]
        )

    def _text_or_bytes(self, owner: type[Struct], name: str, reader: str, is_odd: bool) -> str | bytes:
        random = self._random
        if reader == "read_records":
            batch = bytes(build_batch([Record(0, 1000, b"key", b"value")]))
            return batch[: random.randrange(len(batch))] if is_odd else batch
        if reader == "read_bytes":
            return random.choice(_BYTES)
        if is_odd:
            return random.choice(ODD_TEXTS)
        if name == "name" and "value" in owner._fields:
            return random.choice(_CONFIG_KEYS)
        return random.choice(next((texts for part, texts in _TEXTS.items() if part in name), TOPICS))


def _owner(request: Message) -> str:
    names = ("transactional_id", "v3_and_below_transactional_id", "group_id")
    return next(filter(None, (getattr(request, name, "") for name in names)), "")


def frame_body(message: Message, version: int) -> bytes:
    """A request with its header, without the size in front."""
    head = (
        struct.pack(">hhih", message.API_KEY, version, 1, 4) + b"fuzz" + (b"\0" if version in message.FLEXIBLE else b"")
    )
    return head + bytes(message.encode(version))
