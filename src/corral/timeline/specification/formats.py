"""The formats of messages, as Druid's ``inputFormat`` describes them."""

from __future__ import annotations

import codecs
import re
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from corral.schemas.protobuf_values import View
from corral.timeline.errors import SpecificationError
from corral.timeline.specification.model import Envelope, Format

if TYPE_CHECKING:
    from corral.timeline.specification.fields import Fields
    from corral.timeline.specification.model import Path

_STEP: Final = re.compile(r"""\.([^.\[\]'"*?@()]+)|\[(-?\d+|\*)\]|\[(['"])(.*?)\3\]""")


def parse_path(text: object, place: str) -> Path:
    """The names and positions in a JsonPath such as ``$.user['first name'].tags[0]``."""
    steps: list[str | int | None] = []
    end = 1
    if isinstance(text, str) and text.startswith("$"):
        for found in _STEP.finditer(text, 1):
            if found.start() != end:
                break
            end = found.end()
            if found[2] is None:
                steps.append(found[1] or found[4] or "")
            else:
                steps.append(None if found[2] == "*" else int(found[2]))
        if steps and end == len(text):
            return tuple(steps)
    raise SpecificationError(
        place,
        f"{text!r} is not supported: a path consists of names and positions, such as $.user.tags[0] or $.items[*].id",
    )


def read_flattening(given: Fields) -> tuple[dict[str, Path], bool]:
    """The paths of a ``flattenSpec``, and whether other fields can be used as well."""
    paths: dict[str, Path] = {}
    names: list[Any] = given.take("fields", list, [])
    for index, item in enumerate(names):
        place = f"{given.at('fields')}[{index}]"
        if isinstance(item, str):
            paths[item] = (item,)
            continue
        if not isinstance(item, dict) or not isinstance(item.get("name"), str):
            raise SpecificationError(place, "a field needs a type and a name")
        name, kind, expression = item["name"], item.get("type"), item.get("expr")
        if kind == "root":
            paths[name] = (expression if isinstance(expression, str) else name,)
        elif kind == "path":
            paths[name] = parse_path(expression, f"{place}.expr")
        elif kind == "tree" and isinstance(item.get("nodes"), list):
            paths[name] = tuple(str(node) for node in item["nodes"])
        else:
            raise SpecificationError(f"{place}.type", f"{kind!r} is not supported; there are root, path and tree")
    discovers = given.take("useFieldDiscovery", bool, True)
    given.end()
    return paths, discovers


def read_format(given: Fields) -> tuple[Format, dict[str, Path], Envelope | None]:
    """The format, the fields that it takes from within records, and the names of Kafka's own fields."""
    kind = given.take("type", str).lower()
    paths: dict[str, Path] = {}
    options: dict[str, Any] = {}
    if kind == "kafka":
        return _read_kafka(given)
    if kind in ("json", "avro_stream", "protobuf"):
        paths, options["discovers"] = read_flattening(given.part("flattenSpec"))
    if kind == "json":
        given.ignore("featureSpec", "keepNullColumns", "assumeNewlineDelimited", "useJsonNodeReader")
    elif kind in ("csv", "tsv"):
        options["delimiter"] = given.take("delimiter", str, "," if kind == "csv" else "\t")
        options["list_delimiter"] = given.take("listDelimiter", str, "\x01")
        options["columns"] = given.names("columns")
        options["has_header"] = given.take("findColumnsFromHeader", bool, given.take("hasHeaderRow", bool, False))
        options["skipped"] = given.take("skipHeaderRows", int, 0)
        options["parses_numbers"] = given.take("tryParseNumbers", bool, False)
        if not options["columns"] and not options["has_header"]:
            raise SpecificationError(given.at("columns"), "is missing: messages do not say what their columns are")
        kind = "csv"
    elif kind == "regex":
        options["columns"] = given.names("columns")
        options["pattern"] = given.take("pattern", str)
        options["list_delimiter"] = given.take("listDelimiter", str, "\x01")
        try:
            re.compile(options["pattern"])
        except re.error as error:
            raise SpecificationError(given.at("pattern"), f"is not a regular expression: {error}") from None
    elif kind == "avro_stream":
        options |= _read_avro(given.part("avroBytesDecoder"))
        given.ignore("binaryAsString", "extractUnionsByType")
        kind = "avro"
    elif kind == "protobuf":
        options |= _read_protobuf(given.part("protoBytesDecoder")) | {"view": View.DRUID}
    else:
        supported = "json, csv, tsv, regex, avro_stream, protobuf and kafka"
        raise SpecificationError(given.at("type"), f"{kind!r} is not supported; there are {supported}")
    given.end()
    return Format(kind, options), paths, None


def _read_kafka(given: Fields) -> tuple[Format, dict[str, Path], Envelope]:
    format_, paths, _ = read_format(given.part("valueFormat"))
    key = read_format(given.part("keyFormat"))[0] if "keyFormat" in given else None
    header = given.part("headerFormat")
    encoding = header.take("encoding", str, "UTF-8")
    try:
        codecs.lookup(encoding)
    except LookupError:
        raise SpecificationError(header.at("encoding"), f"{encoding!r} is not known, such as UTF-8") from None
    header.ignore("type")
    header.end()
    usual = Envelope()
    envelope = Envelope(
        timestamp=given.take("timestampColumnName", str, usual.timestamp),
        topic=given.take("topicColumnName", str, usual.topic),
        partition=given.take("partitionColumnName", str, usual.partition),
        offset=given.take("offsetColumnName", str, usual.offset),
        key=given.take("keyColumnName", str, usual.key),
        headers=given.take("headerColumnPrefix", str, usual.headers),
        key_format=key,
        encoding=encoding,
        is_discovered=True,
    )
    given.end()
    return format_, paths, envelope


def _read_avro(given: Fields) -> dict[str, Any]:
    kind = given.take("type", str)
    options: dict[str, Any]
    if kind == "schema_inline":
        options = {"schema": given.take("schema", dict)}
    elif kind == "multiple_schemas_inline":
        options = {"schemas": given.take("schemas", dict)}
        options["skips_unknown"] = given.take("skip_unknown_schemas", bool, False)
    elif kind == "schema_registry":
        options = _read_registry(given)
    else:
        supported = "schema_inline, multiple_schemas_inline and schema_registry"
        raise SpecificationError(given.at("type"), f"{kind!r} is not supported; there are {supported}")
    given.end()
    return options


def _read_protobuf(given: Fields) -> dict[str, Any]:
    kind = given.take("type", str)
    if kind == "file":
        options = {"descriptor": given.take("descriptor", str), "message": given.take("protoMessageType", str, "")}
    elif kind == "schema_registry":
        options = _read_registry(given)
    else:
        raise SpecificationError(given.at("type"), f"{kind!r} is not supported; there are file and schema_registry")
    given.end()
    return options


def _read_registry(given: Fields) -> dict[str, Any]:
    address = given.any("url") or ",".join(given.names("urls")) or None
    given.ignore("urls", "capacity")
    if not isinstance(address, str):
        raise SpecificationError(given.at("url"), "is missing")
    given.refuse("headers", "are not supported; a name and a password can be in the address")
    config = given.part("config")
    if "basic.auth.user.info" in config:
        scheme, _, place = address.partition("://")
        # The value is literal, so "%" and "/" in the password must be escaped for the URL.
        address = f"{scheme}://{quote(config.take('basic.auth.user.info', str), safe=':')}@{place}"
    config.ignore("basic.auth.credentials.source")
    config.end()
    return {"registry": address, "skips_unknown": given.take("skip_unknown_schemas", bool, False)}
