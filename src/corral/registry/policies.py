"""Compatibility levels and modes: which apply to a subject, and the records that change them. No I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from corral.registry.deletion import erase
from corral.registry.errors import Code, RegistryError, unsupported
from corral.registry.records import GLOBAL_CONTEXT, subject_record

if TYPE_CHECKING:
    from collections.abc import Mapping

    from corral.registry.catalog import Catalog
    from corral.registry.records import Change

LEVEL: Final = "compatibilityLevel"
LEVELS: Final = ("NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE")
READWRITE: Final = "READWRITE"
IMPORT: Final = "IMPORT"
_OVERRIDE: Final = "READONLY_OVERRIDE"
MODES: Final = (READWRITE, "READONLY", _OVERRIDE, IMPORT)
_CONFIG_TYPES: Final = {LEVEL: str, "normalize": bool, "alias": str, "compatibilityPolicy": str}


def config_of(catalog: Catalog, subject: str | None, default_level: str) -> dict[str, Any]:
    """The subject's own settings over the global ones."""
    general = catalog.configs.get(None if None in catalog.configs else GLOBAL_CONTEXT, {})
    return {LEVEL: default_level, **general, **catalog.configs.get(subject, {})}


def mode_of(catalog: Catalog, subject: str | None) -> str:
    """The mode that applies."""
    general = catalog.modes.get(None) or catalog.modes.get(GLOBAL_CONTEXT, READWRITE)
    return general if general == _OVERRIDE else catalog.modes.get(subject, general)


def require_writable(catalog: Catalog, subject: str | None) -> None:
    """Raise RegistryError in a read-only mode, and in one that is not known."""
    if mode_of(catalog, subject) not in (READWRITE, IMPORT):
        name = "The registry" if subject is None else f"Subject {subject}"
        raise RegistryError(Code.NOT_PERMITTED, f"{name} is in read-only mode")


def require_supported(config: Mapping[str, Any]) -> None:
    """Raise RegistryError for a setting that would have no effect."""
    for name, value in config.items():
        if value and name not in _CONFIG_TYPES:
            raise unsupported(f"the setting {name}")


def set_config(catalog: Catalog, subject: str | None, request: Mapping[str, Any]) -> list[Change]:
    """Settings that the request does not name stay. Raises RegistryError."""
    given = {LEVEL if name == "compatibility" else name: value for name, value in request.items() if value is not None}
    require_supported(given)
    given = {name: value for name, value in given.items() if name in _CONFIG_TYPES}
    for name, choices in ((LEVEL, LEVELS), ("compatibilityPolicy", ("STRICT", "LENIENT"))):
        if name in given:
            given[name] = str(given[name]).upper()
            if given[name] not in choices:
                what = "level" if name == LEVEL else "policy"
                raise RegistryError(Code.INVALID_LEVEL, f"Invalid compatibility {what}: use {', '.join(choices)}")
    for name, value in given.items():
        if not isinstance(value, _CONFIG_TYPES[name]):
            raise RegistryError(Code.BAD_REQUEST, f"{name} has a value of the wrong type")
    if subject is None and given.get("alias"):
        raise unsupported("an alias without a subject")
    require_writable(catalog, subject)
    return [subject_record("CONFIG", subject, catalog.configs.get(subject, {}) | given)]


def set_mode(catalog: Catalog, subject: str | None, mode: str, *, force: bool) -> list[Change]:
    """Without ``force``, IMPORT needs empty subjects, and erases their soft-deleted versions. Raises RegistryError."""
    if mode not in MODES:
        raise RegistryError(Code.INVALID_MODE, f"Invalid mode: use {', '.join(MODES)}")
    changes = []
    if mode == IMPORT != mode_of(catalog, subject) and not force:
        names = catalog.subjects if subject is None else [subject]
        if any(map(catalog.history, names)):
            raise RegistryError(Code.NOT_PERMITTED, "Cannot import: found existing subjects; force=true allows it")
        changes = erase(catalog, [version for name in names for version in catalog.history(name, deleted=True)])
    return [*changes, subject_record("MODE", subject, {"mode": mode})]
