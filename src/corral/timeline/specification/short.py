"""Reads Corral's own short form of a specification."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from corral.system.input_files import read_input_text
from corral.system.settings.redaction import redact_tree
from corral.timeline.columns import TIME, Column, ColumnType
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.granularity import Granularity
from corral.timeline.expressions.periods import HOUR_MS, MINUTE_MS, Period, parse_instant, parse_period, parse_zone
from corral.timeline.specification.druid import check_names, check_time_pattern, unit_for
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
_CHANGE_FORMATS: Final = ("changes", "debezium")
_FORMATS: Final = {name: name for name in ("json", "csv", "tsv", "avro", "protobuf")} | dict.fromkeys(
    _CHANGE_FORMATS, "json"
)
_LIKELY_MONTHS: Final = 24
_TIME_FORMATS: Final = ("guess", "auto", "iso", "posix", "millis", "micro", "nano", "ruby", "days")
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
    is_rolled_up = whole.take("rollup", bool, True)
    measures = _read_measures(whole, paths, {"count": "count"} if is_rolled_up else {})
    step = read_length(whole.any("step") or default_step(given), "step")
    step_zone = parse_zone(whole.any("step_zone"), "step_zone")
    format_ = _read_format(whole, folder)
    is_changes = reads_changes(given)
    sketch_step = read_length(whole.any("sketch_step"), "sketch_step") if "sketch_step" in whole else None
    time = _read_time(whole, paths)
    where = whole.take("where", str, None)
    unit = whole.choice("file", {unit: unit for unit in ("hour", "day", "week", "month", "quarter", "year")}, "day")
    used = {time.field, *(measure.field for measure in measures if measure.field)}
    specification = Specification(
        name=whole.take("name", str, topics[0] if topics else None) or "",
        topics=topics,
        pattern=pattern,
        client=_read_client(whole),
        format=format_,
        time=time,
        dimensions=dimensions,
        measures=measures,
        step=Granularity(step, step_zone),
        sketch_step=None if sketch_step is None else Granularity(sketch_step, step_zone),
        paths=paths.found,
        envelope=_ENVELOPE,
        transforms=_read_transforms(whole),
        condition=None if where is None else {"type": "expression", "expression": where},
        discovers=discovers,
        types_discovered=discovers,
        excluded=frozenset(used if is_rolled_up else ()),
        is_rolled_up=is_rolled_up,
        unit=unit
        if "file" in whole
        else max(unit, unit_for(step), key=("hour", "day", "week", "month", "quarter", "year").index),
        retention=_read_retention(whole.any("retention")) if "retention" in whole else None,
        late=read_length(whole.any("late"), "late") if "late" in whole else None,
        from_start=whole.choice("start", {"earliest": True, "latest": False}, "earliest"),
        allows_gaps=whole.take("allow_gaps", bool, not is_changes),
        errors_max=whole.take("max_unreadable", int, None),
        is_short=True,
        has_numbers_as_text=is_changes or format_.kind != "json",
        reads_changes=is_changes,
        warnings=_warn_of_zone(whole, time, step),
        given=redact_tree(given),
    )
    if not specification.name:
        raise SpecificationError("name", "is missing: topic_pattern does not say how the datasource is called")
    whole.end()
    check_names(specification, "measures")
    if is_changes:
        _check_retractable(specification)
    return specification


def reads_changes(given: Mapping[str, Any]) -> bool:
    """Whether a specification, as it was written, is for change records."""
    format_ = given.get("format")
    options = format_ if isinstance(format_, dict) else {"type": format_}
    return str(options.get("type")).lower() in _CHANGE_FORMATS or options.get("changes") is True


def default_step(given: Mapping[str, Any]) -> str:
    """The step of a specification that names none. A millisecond is the resolution of ``__time``."""
    return "1m" if given.get("rollup", True) else "PT0.001S"


def stored_retention(given: Mapping[str, Any]) -> Period | None:
    """The retention in the specification of a datasource."""
    return read_stored_length(given["retention"]) if "retention" in given else None


def _check_retractable(given: Specification) -> None:
    """Refuse what would make the figures differ from those of the table."""
    for measure in given.measures:
        if measure.function not in (Function.COUNT, Function.SUM):
            problem = f"{measure.function} cannot be retracted when a row changes: change records allow count and sum"
            raise SpecificationError(f"measures.{measure.name}", problem)
        if measure.type is ColumnType.FLOAT:
            raise SpecificationError(f"measures.{measure.name}", "a float is not retracted exactly: use double or long")
    refusals = {
        "rollup": (not given.is_rolled_up, "change records must be rolled up, so that a retraction cancels its row"),
        "measures": (not given.measures, "change records need a count or a sum"),
        "late": (given.late is not None, "would throw away changes of old rows"),
        "start": (not given.from_start, "change records must be read from the beginning, to count all rows"),
        "retention": (
            given.retention is not None and _ENVELOPE.has(given.time.field),
            "needs a column of the table as time: otherwise rows disappear because they have not changed",
        ),
    }
    for place, (is_refused, problem) in refusals.items():
        if is_refused:
            raise SpecificationError(place, problem)


def _warn_of_zone(whole: Fields, time: TimeField, step: Period) -> tuple[str, ...]:
    if time.zone is None or "step_zone" in whole or 0 < step.milliseconds <= HOUR_MS:
        return ()
    return (f'steps begin at midnight in UTC, not in {time.zone}: set step_zone to "{time.zone}" or "UTC"',)


def _read_retention(given: object) -> Period:
    period = read_length(given, "retention")
    # Mistaking minutes for months would delete nearly everything.
    if str(given).strip().endswith("m") and period.milliseconds <= _LIKELY_MONTHS * MINUTE_MS:
        raise _ambiguous_unit(str(given), "retention")
    return period


def _ambiguous_unit(given: str, place: str) -> SpecificationError:
    count = given.strip()[:-1].strip()
    return SpecificationError(place, f"{given!r} is ambiguous: write {count}mo for months, or {count}min for minutes")


def read_stored_length(given: object) -> Period:
    """A length in the specification of a datasource. Earlier versions accepted M, as minutes."""
    return read_length(str(given).lower(), "step")


def read_length(given: object, place: str) -> Period:
    """A length of time such as 1m, 12h or 90d, or an ISO period."""
    found = _LENGTH.fullmatch(given.strip()) if isinstance(given, str) else None
    if found is not None:
        if found[2] == "M":
            raise _ambiguous_unit(found[0], place)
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


def _read_measures(whole: Fields, paths: _Paths, default: dict[str, str]) -> tuple[Measure, ...]:
    given: dict[str, Any] = whole.take("measures", dict, default)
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
        directives = check_time_pattern(format_, given.at("format"))
        if "%I" in directives and "%p" not in directives:
            raise SpecificationError(given.at("format"), "h counts to 12 and is ambiguous without a: HH counts to 23")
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
        kind = whole.choice("format", _FORMATS, "json")
        if kind != "json":
            raise SpecificationError("format", f'{kind} needs more, such as {{ type = "{kind}", … }}: see the manual')
        return Format("json")
    given = whole.part("format")
    kind = given.choice("type", _FORMATS)
    options: dict[str, Any] = {}
    if kind in ("csv", "tsv"):
        options = {"columns": given.names("columns"), "has_header": False, "skipped": 0, "list_delimiter": None}
        options["delimiter"] = given.take("delimiter", str, "," if kind == "csv" else "\t")
        if not options["columns"]:
            raise SpecificationError(given.at("columns"), "is missing: messages do not say what their columns are")
        kind = "csv"
    elif kind != "json" or "registry" in given:
        if "registry" in given:
            address = given.take("registry", str)
            # A URL that lacks its scheme must not become a path, in which messages would show its password.
            is_path = ":" not in address and "@" not in address
            options["registry"] = str((folder / address).absolute()) if is_path else address
            options["skips_unknown"] = given.take("skip_unknown_schemas", bool, False)
            is_changes = given.take("changes", bool, False)
            if given.take("connect_types", bool, False):
                if kind != "avro" or not is_changes:
                    raise SpecificationError(given.at("connect_types"), 'needs type = "avro" and changes = true')
                options["connect_types"] = True
        else:
            file = folder / given.take("schema", str)
            try:
                options["text"] = read_input_text(file, "utf-8")
            except (OSError, ValueError) as error:
                raise SpecificationError(given.at("schema"), f"cannot read {file}: {error}") from None
            options["folder"] = str(file.parent)
            if kind == "protobuf":
                options["message"] = given.take("message", str, "")
    given.end()
    return Format(kind, options)
