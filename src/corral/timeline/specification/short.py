"""Reads Corral's own short form of a specification."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from corral.system.settings.redaction import redact_tree
from corral.timeline.columns import TIME, Column, ColumnType
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.granularity import Granularity
from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.periods import Period, parse_instant, parse_period, parse_zone
from corral.timeline.specification.druid import check_names, unit_for
from corral.timeline.specification.fields import Fields
from corral.timeline.specification.model import Envelope, Format, Function, Measure, Specification, TimeField, Transform

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.timeline.specification import model

_LENGTH: Final = re.compile(r"(\d+)\s*(s|min|m|h|d|w|mo|y)", re.IGNORECASE)
_UNITS: Final = {
    "s": "PT{}S",
    "m": "PT{}M",
    "min": "PT{}M",
    "h": "PT{}H",
    "d": "P{}D",
    "w": "P{}W",
    "mo": "P{}M",
    "y": "P{}Y",
}
_MEASURE: Final = re.compile(
    r"\s*(\w+)\s*(?:\(\s*(.+?)\s*\))?(?:\s+as\s+(\w+))?(?:\s+where\s+(.+))?\s*", re.IGNORECASE | re.DOTALL
)
_TYPES: Final = {
    "string": ColumnType.STRING,
    "long": ColumnType.LONG,
    "double": ColumnType.DOUBLE,
    "float": ColumnType.FLOAT,
    "json": ColumnType.JSON,
}
_FORMATS: Final = ("json", "csv", "tsv", "avro", "protobuf")
_TIME_FORMATS: Final = ("guess", "auto", "iso", "posix", "millis", "micro", "nano", "ruby")
_ENVELOPE: Final = Envelope()


class _Paths:
    """Collects the fields that are within others: ``user.country`` is ``country`` of ``user``."""

    def __init__(self) -> None:
        self.found: dict[str, model.Path] = {}

    def add(self, field: str) -> str:
        if "." in field and not _ENVELOPE.has(field):
            self.found[field] = tuple(int(step) if step.isdecimal() else step for step in field.split("."))
        return field


def read_short(given: Mapping[str, Any], folder: Path) -> Specification:
    """A specification in the short form. Files that it names are in ``folder``. Raises SpecificationError."""
    # A misspelt field could lose records, so none is ignored.
    whole = Fields(given, "", warnings=None)
    paths = _Paths()
    topics, pattern = _read_topics(whole)
    dimensions, discovers = _read_dimensions(whole, paths)
    measures = _read_measures(whole, paths)
    step = read_length(whole.any("step") or "1m", "step")
    sketch_step = read_length(whole.any("sketch_step"), "sketch_step") if "sketch_step" in whole else None
    time = _read_time(whole, paths)
    where = whole.take("where", str, None)
    unit = whole.choice("file", {unit: unit for unit in ("hour", "day", "week", "month", "quarter", "year")}, "day")
    specification = Specification(
        name=whole.take("name", str, topics[0] if topics else None) or "",
        topics=topics,
        pattern=pattern,
        client=_read_client(whole),
        format=_read_format(whole, folder),
        time=time,
        dimensions=dimensions,
        measures=measures,
        step=Granularity(step),
        sketch_step=None if sketch_step is None else Granularity(sketch_step),
        paths=paths.found,
        envelope=_ENVELOPE,
        transforms=_read_transforms(whole),
        condition=None if where is None else {"type": "expression", "expression": where},
        discovers=discovers,
        types_discovered=discovers,
        excluded=frozenset({time.field, *(each.name for each in measures), *(each.field or "" for each in measures)}),
        is_rolled_up=whole.take("rollup", bool, True),
        unit=unit
        if "file" in whole
        else max(unit, unit_for(step), key=("hour", "day", "week", "month", "quarter", "year").index),
        retention=read_length(whole.any("retention"), "retention") if "retention" in whole else None,
        late=read_length(whole.any("late"), "late") if "late" in whole else None,
        from_start=whole.choice("start", {"earliest": True, "latest": False}, "earliest"),
        given=redact_tree(given),
    )
    if not specification.name:
        raise SpecificationError("name", "is missing: topic_pattern does not say how the data set is called")
    whole.end()
    check_names(specification, "measures")
    return specification


def read_length(given: object, place: str) -> Period:
    """A length of time such as 1m, 12h or 90d, or an ISO period."""
    found = _LENGTH.fullmatch(given.strip()) if isinstance(given, str) else None
    if found is not None:
        given = _UNITS[found[2].lower()].format(found[1])
    elif not isinstance(given, str) or given[:1] not in ("P", "p"):
        raise SpecificationError(place, f"{given!r} is not a length of time, such as 30s, 1m, 12h, 90d, 2w, 6mo or 1y")
    period = parse_period(given, place)
    if not any(period):
        raise SpecificationError(place, "must be longer than nothing")
    return period


def _read_topics(whole: Fields) -> tuple[tuple[str, ...], str | None]:
    if "topic_pattern" in whole:
        whole.refuse("topic", "cannot be used together with topic_pattern")
        return (), whole.take("topic_pattern", str)
    if isinstance(whole.given.get("topic"), list):
        topics = tuple(whole.names("topic"))
        if not topics:
            raise SpecificationError("topic", "is empty")
        return topics, None
    return (whole.take("topic", str),), None


def _read_client(whole: Fields) -> dict[str, str]:
    client = whole.part("client")
    settings = {name: str(value) for name, value in client.given.items()}
    return {
        "bootstrap.servers": whole.take("servers", str, settings.get("bootstrap.servers", "127.0.0.1:9092"))
    } | settings


def _read_dimensions(whole: Fields, paths: _Paths) -> tuple[tuple[Column, ...], bool]:
    if whole.given.get("dimensions") == "all":
        whole.ignore("dimensions")
        return (), True
    dimensions = []
    items: list[Any] = whole.take("dimensions", list, [])
    for index, item in enumerate(items):
        place = f"dimensions[{index}]"
        if isinstance(item, str):
            dimensions.append(Column(paths.add(item), ColumnType.STRING))
            continue
        each = Fields(item, place, whole.warnings)
        name = each.take("name", str)
        field = each.take("field", str, name)
        if field != name:
            if _ENVELOPE.has(field):
                raise SpecificationError(each.at("field"), f"{field} cannot have another name: use it as the dimension")
            paths.found[name] = tuple(int(step) if step.isdecimal() else step for step in field.split("."))
        else:
            paths.add(name)
        dimensions.append(Column(name, each.choice("type", _TYPES, "string")))
        each.end()
    return tuple(dimensions), False


def _read_measures(whole: Fields, paths: _Paths) -> tuple[Measure, ...]:
    given: dict[str, Any] = whole.take("measures", dict, {"count": "count"})
    return tuple(_read_measure(name, text, f"measures.{name}", paths) for name, text in given.items())


def _read_measure(name: str, text: object, place: str, paths: _Paths) -> Measure:
    found = _MEASURE.fullmatch(text) if isinstance(text, str) else None
    if found is None:
        raise SpecificationError(place, f"{text!r} is not a measure, such as count, sum(size) or max(size) as long")
    word, field, type_name, where = found.groups()
    try:
        function = Function(word.lower())
    except ValueError:
        raise SpecificationError(place, f"{word!r} is not supported; there are {', '.join(Function)}") from None
    if (field is None) is not (function is Function.COUNT):
        needed = "takes no field" if field else f"needs a field, such as {word}(size)"
        raise SpecificationError(place, f"{word} {needed}")
    if type_name is not None and type_name.lower() not in _TYPES:
        raise SpecificationError(place, f"{type_name!r} is not a type; there are {', '.join(_TYPES)}")
    type_ = _TYPES[type_name.lower()] if type_name else ColumnType.DOUBLE
    if function in (Function.SUM, Function.MIN, Function.MAX) and type_ in (ColumnType.STRING, ColumnType.JSON):
        raise SpecificationError(place, f"{word} needs numbers")
    type_ = {
        Function.COUNT: ColumnType.LONG,
        Function.DISTINCT: ColumnType.DISTINCT,
        Function.QUANTILES: ColumnType.QUANTILES,
    }.get(function, type_)
    condition = None if where is None else {"type": "expression", "expression": where}
    return Measure(name, function, None if field is None else paths.add(field), type_, condition)


def _read_time(whole: Fields, paths: _Paths) -> TimeField:
    """Without a field, the time is that of the record in Kafka."""
    if not isinstance(whole.given.get("time"), dict):
        return TimeField(paths.add(whole.take("time", str, _ENVELOPE.timestamp)))
    given = whole.part("time")
    format_ = given.take("format", str, "guess")
    if format_ not in _TIME_FORMATS:
        to_strftime(format_, given.at("format"))
    missing = given.any("missing")
    if missing is not None:
        parse_instant(str(missing), given.at("missing"))
    zone = parse_zone(given.any("zone"), given.at("zone"))
    field = paths.add(given.take("field", str, _ENVELOPE.timestamp))
    given.end()
    return TimeField(field, format_, None if zone is None else zone.key, None if missing is None else str(missing))


def _read_transforms(whole: Fields) -> tuple[Transform, ...]:
    given: dict[str, Any] = whole.take("fields", dict, {})
    for name, expression in given.items():
        if not isinstance(expression, str) or name == TIME:
            raise SpecificationError(f"fields.{name}", f"{expression!r} is not an expression, such as upper(country)")
    return tuple(Transform(name, expression) for name, expression in given.items())


def _read_format(whole: Fields, folder: Path) -> Format:
    """A name, or an object with what the format needs."""
    if not isinstance(whole.given.get("format"), dict):
        kind = whole.choice("format", {name: name for name in _FORMATS}, "json")
        if kind != "json":
            raise SpecificationError("format", f'{kind} needs more, such as {{ type = "{kind}", … }}: see the manual')
        return Format("json")
    given = whole.part("format")
    kind = given.choice("type", {name: name for name in _FORMATS})
    options: dict[str, Any] = {}
    if kind in ("csv", "tsv"):
        options = {"columns": given.names("columns"), "has_header": False, "skipped": 0, "list_delimiter": None}
        options["delimiter"] = given.take("delimiter", str, "," if kind == "csv" else "\t")
        if not options["columns"]:
            raise SpecificationError(given.at("columns"), "is missing: messages do not say what their columns are")
        kind = "csv"
    elif kind != "json":
        if "registry" in given:
            options["registry"] = given.take("registry", str)
        else:
            file = folder / given.take("schema", str)
            try:
                options["text"] = file.read_text("utf-8")
            except (OSError, ValueError) as error:
                raise SpecificationError(given.at("schema"), f"cannot read {file}: {error}") from None
            options["folder"] = str(file.parent)
            if kind == "protobuf":
                options["message"] = given.take("message", str, "")
    given.end()
    return Format(kind, options)
