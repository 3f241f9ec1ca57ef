"""Kafka's messages with random values."""

import random
from itertools import chain

from corral.kafka.protocol.apis import APIS
from corral.kafka.protocol.schema import Struct


def draw(struct: type[Struct], chance: random.Random, version: int) -> Struct:
    """A structure with a random value in each field that the version has."""
    values = {}
    for name, field in struct._fields.items():
        if version not in field.versions and version not in field.tagged:
            continue

        def element(field=field):
            of = field.element
            if isinstance(of, type):
                return draw(of, chance, version)
            match of.code:
                case "?":
                    return chance.random() < 0.5
                case "d":
                    return chance.randrange(1000) / 4
                case "16s":
                    return chance.randbytes(16)
                case "":
                    data = chance.randbytes(chance.randrange(200))
                    return data.hex()[:150] if of.read.__name__ == "read_string" else data
                case code:
                    return chance.randrange(2 ** (8 * {"b": 1, "h": 2, "H": 2, "i": 4, "I": 4, "q": 8}[code] - 1))

        if version in field.nullable and chance.random() < 0.2:
            values[name] = None
        else:
            values[name] = [element() for _ in range(chance.randrange(4))] if field.is_array else element()
    return struct(**values)


ALL = list(chain.from_iterable((api.request, api.response) for api in APIS.values()))
