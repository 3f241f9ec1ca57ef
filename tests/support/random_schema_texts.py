"""Random texts of schemas in the three formats, for comparing versions. This shares no code with Corral."""

import functools
import itertools
import json
import random

PRIMITIVES = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
# Java cannot parse a schema in which a double has another string than this one as its default.
DEFAULTS = (0, 1.5, 2**40, "NaN", True, [], [1], {}, {"a": 0})
SCALARS = ("int32", "sint64", "fixed32", "uint64", "bool", "double", "string", "bytes")


def avro_text(seed, noise):
    """Two schemas of a seed differ in the few choices that ``noise`` takes over."""

    def node(
        path,
        records,
        kinds=(*PRIMITIVES, "enum", "fixed", "array", "map", "known", *["record", "union"] * 3),
        is_optional=False,
    ):
        rng = random.Random(f"{seed} {path}")

        def pick(*choices):
            usual = rng.choice(choices)
            return noise.choice(choices) if noise.random() < 0.06 else usual

        kind = pick(*(kinds if len(path) < 5 or len(kinds) == 1 else PRIMITIVES))
        name = pick("", "x.", "x.y.") + pick("A", "B") + path
        named = {"name": name, "type": kind} | pick({}, {"aliases": [f"A{path}", f"x.B{path}"], "note": 1, "doc": "d"})
        if kind == "record":
            inner = [*records, name] if "." in name else records
            fields = [
                {"type": node(path + key, inner)}
                | pick({"name": key}, {"name": f"old_{key}"}, {"name": key, "aliases": [f"old_{key}"]})
                | pick({}, {"default": pick(*DEFAULTS)}, {"default": None})
                for key in pick("a", "ab", "bca")
            ]
            return named | {"fields": fields}
        if kind == "union":
            branches = pick(
                ("null", "record"),
                ("null", "known"),
                ("int", "string", "enum"),
                ("long",),
                ("map", "bytes"),
                ("record", "null"),
                ("null", "enum"),
                ("string", "null"),
                ("fixed", "record", "record"),
            )
            return [node(path + str(index), records, (each,), is_optional=True) for index, each in enumerate(branches)]
        if kind in ("array", "map"):
            return {"items" if kind == "array" else "values": node(f"{path}i", records), "type": kind}
        return {
            "enum": named | {"symbols": pick(["NaN"], ["NaN", "Q"], ["R", "Q", "NaN"])} | pick({}, {"default": "NaN"}),
            "fixed": named | {"size": pick(1, 2)},
            "known": pick(*records or ["int"]) if is_optional else "int",
            "int": pick("int", {"type": "int", "doc": "d"}, {"logicalType": "date", "type": "int"}),
        }.get(kind, kind)

    return json.dumps(node("_", [], ("record", "record", "union")))


def json_schema(rng, depth=3):
    """A schema whose references lead to its root."""

    inner = functools.partial(json_schema, rng, depth - 1)

    def several():
        return [inner() for _ in range(rng.randint(1, 3))]

    def member():
        return rng.choice((inner, inner, lambda: {"$ref": "#"}))()

    leaves = {
        "type": lambda: rng.choice(("object", "string", "integer", "array", "null", ["null", "object"])),
        "enum": lambda: rng.sample([None, 1, 2.5, "a", {"b": 1}], 2),
        "const": lambda: rng.choice((1, "a")),
        "required": lambda: rng.sample("ab", rng.randrange(3)),
        "maximum": lambda: rng.choice((1, 2.5)),
        "multipleOf": lambda: rng.choice((2, 0.1)),
        "pattern": lambda: "^a",
    }
    nested = {
        **dict.fromkeys(("oneOf", "anyOf", "allOf"), several),
        **dict.fromkeys(("not", "if", "then", "contains"), inner),
        "items": lambda: member() if rng.random() < 0.5 else several(),
        "properties": lambda: {name: member() for name in rng.sample("abc", 2)},
        "patternProperties": lambda: {"^a": member()},
        "additionalProperties": lambda: rng.choice((False, member())),
        "dependencies": lambda: {"a": rng.choice((["b"], inner()))},
    }
    makers = leaves | nested if depth else leaves
    names = [*makers, *(["oneOf", "anyOf"] * 3 if depth else ())]
    return {name: makers[name]() for name in rng.sample(names, rng.randint(1, 3))}


def protobuf_text(rng):
    """A file with maps, oneofs and nested messages in any order, and the full names of its messages."""
    is_proto3, numbers, names = rng.random() < 0.7, itertools.count(1), []

    def field(label, kinds):
        number, kind = next(numbers), rng.choice(kinds)
        options = rng.sample(["deprecated = true", f'json_name = "J{number}"'], rng.choice((0, 0, 1, 2)))
        kind = f"map<{rng.choice(('string', 'int32'))}, {kind}>" if label == "map" else f"{label} {kind}"
        return f"{kind} f_{number} = {number}{f' [{chr(44).join(options)}]' * bool(options)};"

    def message(scope, depth):
        name = f"M{next(numbers)}"
        names.append(f"{scope}.{name}")
        kinds, parts = [*SCALARS, "Colour", ".shop.v1.Colour", name], []
        for _ in range(rng.randint(2, 6)):
            match rng.randrange(7):
                case 0 | 1 if depth:
                    index = len(names)
                    parts.append(message(f"{scope}.{name}", depth - 1))
                    kinds += [f".{names[index]}", names[index].rpartition(".")[2]]
                case 2 | 3:
                    parts.append(field("map", kinds))
                case 4:
                    parts.append(f"oneof o{next(numbers)} {{ {field('', kinds)} {field('', kinds)} }}")
                case 5:
                    parts.append(f"reserved {next(numbers)}, {next(numbers)} to {next(numbers)}; // gone\n")
                case _:
                    parts.append(field(rng.choice(("optional", "repeated", "" if is_proto3 else "optional")), kinds))
        return f"message {name} {{ {' '.join(parts)} }}"

    parts = [message("shop.v1", 2) for _ in range(rng.randint(1, 2))]
    parts += ['option go_package = "a/b";', 'option java_package = "a.b";', "enum Colour { NONE = 0; RED = 2; }"]
    rng.shuffle(parts)
    return f'syntax = "proto{2 + is_proto3}"; package shop.v1; {" ".join(parts)}', names
