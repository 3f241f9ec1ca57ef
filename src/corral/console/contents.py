"""What the data of a znode is, and whether text is valid JSON, YAML or XML. Nothing of it is built into objects."""

from __future__ import annotations

import base64
import gzip
import json
import zlib
from typing import TYPE_CHECKING, Any, Final
from xml.parsers import expat

import yaml

from corral.client import NULL
from corral.console.errors import ConsoleError
from corral.system.documents import VALUES_MAX, NestingError, parse_json

if TYPE_CHECKING:
    from collections.abc import Callable

_GZIP: Final = b"\x1f\x8b\x08"
_UNZIPPED_MAX: Final = 8 << 20
_GUESSED_MAX: Final = 200_000
"""Longer text is not tried as YAML, whose parser is slow."""
_NESTING_MAX: Final = 1000
_YAML: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def describe(data: bytes) -> dict[str, Any]:
    """The data as an object for the page: text with its format, or bytes in base64."""
    if data is NULL:
        return {"format": "null", "text": "", "size": 0}
    found: dict[str, Any] = {"size": len(data)}
    if data.startswith(_GZIP) and (unzipped := _unzip(data)) is not None:
        found |= {"gzip": True, "zipped_base64": base64.b64encode(data).decode()}
        data = unzipped
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return found | {"format": "binary", "base64": base64.b64encode(data).decode()}
    if any(each < " " and each not in "\t\n\r\x1b" for each in text):
        return found | {"format": "binary", "base64": base64.b64encode(data).decode()}
    return found | {"format": _guess(text), "text": text}


def encode(content: dict[str, Any]) -> bytes:
    """The data that a page has sent: the reverse of :func:`describe`. Raises ConsoleError."""
    if "base64" in content:
        try:
            data = base64.b64decode(str(content["base64"]), validate=True)
        except ValueError as error:
            raise ConsoleError(f"the data is not base64: {error}") from None
    elif content.get("format") == "null" and not content.get("text"):
        return NULL
    else:
        try:
            data = str(content.get("text", "")).encode()
        except UnicodeEncodeError as error:
            raise ConsoleError(f"the text has half a character at position {error.start}") from None
    if not content.get("gzip"):
        return data
    # Compressing the same data again would give other bytes.
    zipped = base64.b64decode(str(content.get("zipped_base64") or ""))
    return zipped if _unzip(zipped) == data else gzip.compress(data, mtime=0)


def find_fault(kind: str, text: str) -> str | None:
    """Why the text is not valid JSON, YAML or XML; None if it is. Other kinds have no rules."""
    check = _CHECKS.get(kind)
    return None if check is None else check(text)


def _unzip(data: bytes) -> bytes | None:
    """The unzipped data; None if it is damaged or longer than the page can show."""
    unzip = zlib.decompressobj(zlib.MAX_WBITS | 16)
    try:
        unzipped = unzip.decompress(data, _UNZIPPED_MAX)
    except zlib.error:
        return None
    return unzipped if unzip.eof and not unzip.unused_data else None


def _guess(text: str) -> str:
    begin = text.lstrip()[:1]
    if not begin:
        return "text"
    if begin in '{["' and _check_json(text) is None:
        return "json"
    if begin == "<" and _check_xml(text) is None:
        return "xml"
    may_be_yaml = len(text) < _GUESSED_MAX and "\n" in text.strip() and (": " in text or ":\n" in text or "- " in text)
    return "yaml" if may_be_yaml and _check_yaml(text) is None and _is_yaml_collection(text) else "text"


def _is_yaml_collection(text: str) -> bool:
    """Plain sentences are valid YAML, too: one long text."""
    events = yaml.parse(text, Loader=_YAML)
    return any(isinstance(event, yaml.CollectionStartEvent) for event in events)


def _check_json(text: str) -> str | None:
    try:
        parse_json(text, nesting_max=_NESTING_MAX)
    except json.JSONDecodeError as error:
        return f"line {error.lineno}, column {error.colno}: {error.msg}"
    except (RecursionError, NestingError):
        return "too many levels"
    except ValueError as error:
        return str(error)
    return None


def _check_yaml(text: str) -> str | None:
    try:
        # Events only: no object, no tag and no alias is made real.
        depth = values = 0
        for event in yaml.parse(text, Loader=_YAML):
            depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if depth > _NESTING_MAX:
                return "too many levels"
            # This runs on the event loop, and a million values take about a second.
            values += isinstance(event, yaml.NodeEvent)
            if values > VALUES_MAX:
                return f"it has more than {VALUES_MAX:,} values"
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark
        place = f"line {mark.line + 1}, column {mark.column + 1}: " if mark is not None else ""
        return f"{place}{error.problem or error.context}"
    except (yaml.YAMLError, RecursionError) as error:
        return str(error) or "too many levels"
    return None


def _check_xml(text: str) -> str | None:
    if text.count("<") > VALUES_MAX:
        return f"it has more than {VALUES_MAX:,} tags"
    parser = expat.ParserCreate()

    def refuse(*_: object) -> None:
        raise _EntityError

    parser.EntityDeclHandler = refuse
    try:
        parser.Parse(text, True)
    except expat.ExpatError as error:
        return f"line {error.lineno}, column {error.offset + 1}: {expat.ErrorString(error.code)}"
    except _EntityError:
        return f"line {parser.CurrentLineNumber}: entities are not accepted"
    return None


class _EntityError(Exception):
    """Entities can make a short text endless."""


_CHECKS: Final[dict[str, Callable[[str], str | None]]] = {"json": _check_json, "yaml": _check_yaml, "xml": _check_xml}
