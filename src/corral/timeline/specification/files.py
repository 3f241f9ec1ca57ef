"""Files with a specification: JSON as Druid has it, or TOML or YAML in the short form."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import yaml

from corral.system.documents import parse_json, parse_toml, parse_yaml
from corral.system.input_files import read_input
from corral.system.settings.text_files import text_of
from corral.timeline.errors import SpecificationError, TimelineError
from corral.timeline.specification.druid import is_druid, read_druid
from corral.timeline.specification.short import read_short

if TYPE_CHECKING:
    from pathlib import Path

    from corral.timeline.specification.model import Specification


def read_file(path: Path) -> Specification:
    """The specification in a file; its name ends with .json, .toml, .yaml or .yml. Raises TimelineError."""
    try:
        text = text_of(read_input(path))
        if not text.strip():
            raise TimelineError(f"{path} is empty")
        kind = path.suffix.lower()
        given: Any
        if kind == ".toml":
            given = parse_toml(text)
        elif kind in (".yaml", ".yml"):
            given = parse_yaml(text)
        else:
            given = parse_json(text)
    except OSError as error:
        raise TimelineError(f"cannot read {path}: {error.strerror}") from error
    except yaml.MarkedYAMLError as error:
        line = f"line {error.problem_mark.line + 1}: " if error.problem_mark is not None else ""
        raise TimelineError(f"{path}: {line}{error.problem}") from error
    except (ValueError, yaml.YAMLError) as error:
        raise TimelineError(f"{path}: {error}") from error
    if not isinstance(given, dict):
        raise TimelineError(f"{path} has no fields")
    try:
        return read_druid(given) if is_druid(given) else read_short(given, path.parent)
    except SpecificationError as error:
        raise SpecificationError(f"{path}: {error.place}", error.problem) from error
