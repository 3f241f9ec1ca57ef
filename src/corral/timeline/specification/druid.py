"""Reads Druid's specification of a Kafka supervisor."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from corral.system.settings.redaction import redact_tree
from corral.timeline.columns import TIME, Column, ColumnType
from corral.timeline.errors import SpecificationError
from corral.timeline.expressions.granularity import ALL, Granularity, parse_granularity
from corral.timeline.expressions.joda import to_strftime
from corral.timeline.expressions.periods import Period, parse_instant, parse_period
from corral.timeline.specification.fields import Fields
from corral.timeline.specification.formats import read_format
from corral.timeline.specification.model import Function, Measure, Ordering, Specification, TimeField, Transform

if TYPE_CHECKING:
    from collections.abc import Mapping


_DIMENSION_TYPES: Final[dict[str, ColumnType | None]] = {
    "string": ColumnType.STRING,
    "long": ColumnType.LONG,
    "float": ColumnType.FLOAT,
    "double": ColumnType.DOUBLE,
    "json": ColumnType.JSON,
    "auto": None,
}
_NUMBERS: Final = {"long": ColumnType.LONG, "double": ColumnType.DOUBLE, "float": ColumnType.FLOAT}
_MEASURES: Final = {
    "count": (Function.COUNT, ColumnType.LONG),
    **{
        f"{name}{function.capitalize()}": (Function(function), type_)
        for name, type_ in _NUMBERS.items()
        for function in ("sum", "min", "max", "first", "last")
    },
    "stringFirst": (Function.FIRST, ColumnType.STRING),
    "stringLast": (Function.LAST, ColumnType.STRING),
    **dict.fromkeys(("hyperUnique", "HLLSketchBuild", "thetaSketch"), (Function.DISTINCT, ColumnType.DISTINCT)),
    **dict.fromkeys(
        (
            "quantilesDoublesSketch",
            "KllDoublesSketch",
            "KllFloatsSketch",
            "approxHistogram",
            "approxHistogramFold",
            "fixedBucketsHistogram",
        ),
        (Function.QUANTILES, ColumnType.QUANTILES),
    ),
}
_PROVIDER: Final = "druid.dynamic.config.provider"
_TIME_FORMATS: Final = ("auto", "iso", "posix", "millis", "micro", "nano", "ruby")
_OF_TASKS: Final = (
    "taskCount", "replicas", "taskDuration", "startDelay", "period", "completionTimeout", "pollTimeout", "type",
    "autoScalerConfig", "idleConfig", "stopTaskCount", "stopTaskCountRatio", "emitTimeLagMetrics",
    "serverPriorityToReplicas", "configOverrides", "stream", "multiTopic", "endpoint", "useTransaction",
)  # fmt: skip
"""How Druid divides the work between processes. Corral needs one."""


def is_druid(given: Mapping[str, Any]) -> bool:
    """Whether this is a specification of Druid's rather than Corral's short form."""
    return any(name in given for name in ("spec", "dataSchema", "ioConfig"))


def read_druid(given: Mapping[str, Any]) -> Specification:
    """A specification as Druid accepts it, newer or older. Raises SpecificationError."""
    warnings: list[str] = []
    whole = Fields(given, "", warnings)
    kind = whole.take("type", str, "kafka")
    if kind != "kafka":
        raise SpecificationError("type", f"{kind!r} is not supported: only supervisors of type kafka")
    spec = whole.part("spec") if "spec" in whole else whole
    schema, source, tuning = (spec.part(name) for name in ("dataSchema", "ioConfig", "tuningConfig"))
    whole.ignore("spec", "dataSchema", "ioConfig", "tuningConfig", "suspended", "id", "context")
    whole.end()
    if spec is not whole:
        spec.end()

    time_given, dimensions_given = schema.part("timestampSpec"), schema.part("dimensionsSpec")
    format_given, paths, envelope = None, dict[str, Any](), None
    if "parser" in schema:
        format_given, time_given, dimensions_given = _read_parser(schema.part("parser"))
    if "inputFormat" in source or format_given is None:
        format_given = source.part("inputFormat")
    source.ignore("inputFormat")
    format_, paths, envelope = read_format(format_given)

    time = _read_time(time_given)
    transforms, condition = _read_transforms(schema.part("transformSpec"))
    measures = tuple(_read_measure(each) for each in schema.parts("metricsSpec"))
    dimensions, orderings = _read_dimensions(dimensions_given)
    step, unit, is_rolled_up = _read_steps(schema.part("granularitySpec"))
    name = schema.take("dataSource", str)
    schema.ignore("parser", "timestampSpec", "dimensionsSpec", "projections")
    schema.end()

    excluded = {time.field, *dimensions_given.names("dimensionExclusions"), *(each.name for each in measures)}
    excluded |= {each.field for each in measures if each.field is not None}
    topics, pattern = _read_topics(source)
    includes_all = dimensions_given.take("includeAllDimensions", bool, False)
    discovers_schema = dimensions_given.take("useSchemaDiscovery", bool, False)
    specification = Specification(
        name=name,
        topics=topics,
        pattern=pattern,
        client=_read_client(source.part("consumerProperties")),
        format=format_,
        time=time,
        dimensions=dimensions,
        measures=measures,
        step=step,
        paths=paths,
        envelope=envelope,
        transforms=transforms,
        condition=condition,
        discovers=not dimensions or includes_all or discovers_schema,
        types_discovered=discovers_schema,
        orderings=orderings,
        has_numbers_as_text=format_.options.get("parses_numbers", False),
        excluded=frozenset(excluded),
        is_rolled_up=is_rolled_up,
        unit=unit,
        late=_period(source, "lateMessageRejectionPeriod"),
        early=_period(source, "earlyMessageRejectionPeriod"),
        earliest_ms=_instant(source, "lateMessageRejectionStartDateTime"),
        from_start=source.take("useEarliestOffset", bool, False),
        resets=tuning.take("resetOffsetAutomatically", bool, False),
        errors_max=tuning.take("maxParseExceptions", int, None),
        errors_kept=max(tuning.take("maxSavedParseExceptions", int, 0), 1000),
        given=redact_tree(given),
    )
    dimensions_given.end()
    if specification.late and specification.earliest_ms is not None:
        problem = "cannot be used together with lateMessageRejectionStartDateTime"
        raise SpecificationError(source.at("lateMessageRejectionPeriod"), problem)
    source.ignore(*_OF_TASKS)
    source.end()
    check_names(specification, schema.place)
    return replace(specification, warnings=tuple(warnings))


def _read_parser(parser: Fields) -> tuple[Fields, Fields, Fields]:
    """The parts of an old specification: the format, the time and the dimensions."""
    rest = parser.part("parseSpec")
    kind = parser.take("type", str, "string")
    decoders = {"avro_stream": "avroBytesDecoder", "protobuf": "protoBytesDecoder"}
    if kind != "string" and kind not in decoders:
        raise SpecificationError(
            parser.at("type"), f"{kind!r} is not supported; there are string, avro_stream and protobuf"
        )
    moved = ("timestampSpec", "dimensionsSpec")
    format_: dict[str, Any] = {key: value for key, value in rest.given.items() if key not in moved}
    if kind in decoders:
        format_ = {"type": kind, "flattenSpec": format_.get("flattenSpec")}
        format_[decoders[kind]] = parser.any(decoders[kind])
        if "descriptor" in parser:
            names = ("descriptor", "protoMessageType")
            format_["protoBytesDecoder"] = {"type": "file"} | {name: parser.any(name) for name in names}
    elif format_.get("format", "json") in ("json", "csv", "tsv", "regex"):
        format_["type"] = format_.pop("format", "json")
    return Fields(format_, rest.place, rest.warnings), rest.part("timestampSpec"), rest.part("dimensionsSpec")


def _read_time(given: Fields) -> TimeField:
    format_ = given.take("format", str, "auto")
    if format_.lower() in _TIME_FORMATS:
        format_ = format_.lower()
    else:
        check_time_pattern(format_, given.at("format"))
    missing = given.any("missingValue")
    if missing is not None:
        parse_instant(missing, given.at("missingValue"))
    time = TimeField(given.take("column", str, "timestamp"), format_, None, None if missing is None else str(missing))
    given.end()
    return time


def check_time_pattern(pattern: str, place: str) -> str:
    """The directives of a pattern for the time of records. Raises SpecificationError if it would give wrong dates."""
    directives = to_strftime(pattern, place).replace("%-", "%")
    has_month = any(month in directives for month in ("%m", "%b", "%B"))
    if not any(year in directives for year in ("%y", "%Y", "%G")):
        raise SpecificationError(place, f"{pattern!r} has no year")
    if "%d" in directives and not has_month:
        raise SpecificationError(place, f"{pattern!r} has a day but no month: MM is the month, and mm the minute")
    if "%j" in directives and has_month:
        raise SpecificationError(place, f"{pattern!r} has a month and D, the day of the year: dd is that of the month")
    return directives


def _read_transforms(given: Fields) -> tuple[tuple[Transform, ...], Mapping[str, Any] | None]:
    transforms = []
    for each in given.parts("transforms"):
        each.choice("type", {"expression": None})
        transforms.append(Transform(each.take("name", str), each.take("expression", str)))
        each.end()
    condition = given.take("filter", dict, None)
    given.end()
    return tuple(transforms), condition


def _read_dimensions(given: Fields) -> tuple[tuple[Column, ...], dict[str, Ordering]]:
    dimensions = []
    orderings = {}
    items: list[Any] = given.take("dimensions", list, [])
    for index, item in enumerate(items):
        if isinstance(item, str):
            dimensions.append(Column(item, ColumnType.STRING))
            continue
        each = Fields(item, f"{given.at('dimensions')}[{index}]", given.warnings)
        name = each.take("name", str)
        type_ = each.choice("type", _DIMENSION_TYPES, "string")
        if type_ is None and not str(each.any("castToType")).upper().startswith(("ARRAY", "COMPLEX")):
            type_ = each.choice("castToType", _DIMENSION_TYPES, "auto")
        # An auto column begins with the narrowest type.
        dimensions.append(Column(name, type_ or ColumnType.LONG, is_auto=type_ is None))
        orderings[name] = each.choice("multiValueHandling", {str(way): way for way in Ordering}, "sorted_array")
        each.ignore("createBitmapIndex", "castToType", "formatVersion", "columnFormatSpec")
        each.end()
    given.ignore("spatialDimensions", "forceSegmentSortByTime")
    return tuple(dimensions), orderings


def _read_measure(given: Fields) -> Measure:
    condition = None
    if given.any("type") == "filtered":
        condition = given.take("filter", dict)
        name = given.take("name", str, "")
        inner = _read_measure(given.part("aggregator"))
        given.end()
        if inner.condition is not None:
            condition = {"type": "and", "fields": [condition, inner.condition]}
        return inner._replace(condition=condition, name=name or inner.name)
    function, type_ = given.choice("type", _MEASURES)
    for name in ("isInputHyperUnique", "isInputThetaSketch"):
        if given.take(name, bool, False):
            raise SpecificationError(given.at(name), "is not supported: sketches of other programs cannot be read")
    given.refuse("expression", "is not supported here: compute the field with a transform")
    measure = Measure(
        name=given.take("name", str),
        function=function,
        field=None if function is Function.COUNT else given.take("fieldName", str),
        type=type_,
        condition=condition,
        time=given.take("timeColumn", str, TIME) if function in (Function.FIRST, Function.LAST) else TIME,
    )
    given.ignore(
        "fieldName", "maxStringBytes", "lgK", "tgtHllType", "stringEncoding", "shouldFinalize", "round", "size", "k",
        "maxStreamLength", "resolution", "numBuckets", "lowerLimit", "upperLimit", "outlierHandlingMode",
        "finalizeAsBase64Binary", "errorBoundsStdDev",
    )  # fmt: skip
    given.end()
    return measure


def _read_steps(given: Fields) -> tuple[Granularity, str, bool]:
    given.ignore("type", "intervals")
    steps = []
    for name, default in (("queryGranularity", "none"), ("segmentGranularity", "day")):
        value = given.any(name)
        if isinstance(value, str) and value[:1] in "Pp":
            value = {"type": "period", "period": value}
        steps.append(parse_granularity(default if value is None else value, given.at(name)))
    is_rolled_up = given.take("rollup", bool, True)
    given.end()
    if steps[0] == ALL:
        raise SpecificationError(given.at("queryGranularity"), "'all' would remove the time from the data")
    return steps[0], unit_for(steps[1].period), is_rolled_up


def unit_for(period: Period | None) -> str:
    """The shortest unit for files that is not shorter than a period."""
    if period is None or period.months > 3:
        return "year"
    if period.months:
        return "month" if period.months == 1 else "quarter"
    if period.weeks or period.days > 1:
        return "week" if period.weeks * 7 + period.days <= 7 else "month"
    return "hour" if 0 < period.milliseconds <= 3_600_000 else "day"


def _read_topics(given: Fields) -> tuple[tuple[str, ...], str | None]:
    if "topicPattern" in given:
        given.refuse("topic", "cannot be used together with topicPattern")
        return (), given.take("topicPattern", str)
    topic = given.take("topic", str)
    return (topic,), None


def _read_client(given: Fields) -> dict[str, str]:
    """Settings of Kafka's clients. They may be in the environment."""
    values = dict(given.given)
    provider = values.pop(_PROVIDER, None)
    if isinstance(provider, dict):
        known: Any = provider.get("config" if provider.get("type") == "mapString" else "variables")
        if provider.get("type") not in ("environment", "mapString") or not isinstance(known, dict):
            problem = "is not supported; there are environment with variables, and mapString with config"
            raise SpecificationError(given.at(_PROVIDER), problem)
        is_environment = provider["type"] == "environment"
        values |= {
            name: {"type": "environment", "variable": value} if is_environment else value
            for name, value in known.items()
        }
    if not values.get("bootstrap.servers"):
        raise SpecificationError(given.at("bootstrap.servers"), "is missing")
    settings = {}
    for name, value in values.items():
        if isinstance(value, dict) and value.get("type") == "environment":
            variable = str(value.get("variable"))
            if variable not in os.environ:
                raise SpecificationError(given.at(name), f"the variable {variable} is not in the environment")
            value = os.environ[variable]
        elif isinstance(value, dict) and isinstance(value.get("password"), str):
            value = value["password"]
        if isinstance(value, (dict, list)):
            raise SpecificationError(given.at(name), f"{value!r} is not a text")
        settings[name] = str(value).lower() if isinstance(value, bool) else str(value)
    return settings


def _period(given: Fields, name: str) -> Period | None:
    return parse_period(given.any(name), given.at(name)) if name in given else given.any(name)


def _instant(given: Fields, name: str) -> int | None:
    return parse_instant(given.any(name), given.at(name)) if name in given else given.any(name)


def check_names(specification: Specification, place: str) -> None:
    """Raise SpecificationError if a column has no name, or two columns have one."""
    seen = set()
    for column in specification.columns():
        if not column.name:
            raise SpecificationError(place, "a column needs a name")
        # DuckDB does not tell Name and name apart.
        if column.name.lower() in seen:
            raise SpecificationError(place, f"two columns are called {column.name}")
        seen.add(column.name.lower())
