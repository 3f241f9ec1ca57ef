"""The schemas of a registry that the user has named by its URL."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from corral.registry.copying.known import Schemas
from corral.schemas.kinds import SchemaUnavailableError, UnknownSchemaError
from corral.schemas.registry import list_usages, read_referenced, read_schema
from corral.system.settings.redaction import redact_url

if TYPE_CHECKING:
    from corral.registry.copying.known import Known
    from corral.registry.records import Reference
    from corral.schemas.framing import SchemaId


class RemoteSchemas(Schemas):
    """Asks for each schema when it is needed, because not every registry can list them."""

    is_listed = False

    def __init__(self, url: str) -> None:
        super().__init__(f"the registry at {redact_url(url)}")
        self._url = url

    @property
    def is_known(self) -> bool:
        """The user has said that this is the registry, so it counts even if it is empty."""
        return True

    def find(self, name: SchemaId) -> Known | None:
        """See the base class."""
        if name not in self.by_name:
            try:
                fields = read_schema(self._url, name) | ({"id": name} if isinstance(name, int) else {"guid": str(name)})
            except UnknownSchemaError:
                return None
            for usage in (list_usages(self._url, name) if isinstance(name, int) else ()) or [{}]:
                self._add({**fields, "subject": usage.get("subject"), "version": usage.get("version")})
        return super().find(name)

    def referenced(self, reference: Reference) -> Known | None:
        """See the base class."""
        if reference[1:] not in self.versions:
            try:
                fields = read_referenced(self._url, reference.subject, reference.version)
            except UnknownSchemaError:
                return None
            self._add({**fields, "subject": reference.subject, "version": reference.version})
        return super().referenced(reference)

    def _add(self, fields: dict[str, Any]) -> None:
        try:
            self.add(fields)
        except (ValueError, KeyError, TypeError, AttributeError):
            raise SchemaUnavailableError(f"{self.place} has sent something other than a schema") from None
