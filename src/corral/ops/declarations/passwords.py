"""Finds the passwords of users: in Secrets among the documents, or in a folder with mounted Secrets."""

from __future__ import annotations

import base64
import os
import re
from typing import TYPE_CHECKING, Final

from corral.ops.declarations.fields import FieldError
from corral.system.input_files import read_input
from corral.system.settings.text_files import text_of

if TYPE_CHECKING:
    from pathlib import Path

    from corral.ops.declarations.fields import Field
    from corral.ops.declarations.model import SecretKey

_FILE_NAME: Final = re.compile(r"(?!\.\.?$)[^/\0]+")
_PASSWORD_BYTES_MAX: Final = 64 << 10


class Secrets:
    """The Secrets that a command was given. Only those that a user refers to are examined."""

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._documents: dict[str, list[Field]] = {}

    def add(self, document: Field) -> None:
        """Add a document of the kind Secret. Raises FieldError."""
        self._documents.setdefault(document.get("metadata").get("name").text(""), []).append(document)

    def find(self, wanted: SecretKey) -> str | None:
        """The password; None if there is no such Secret or key. Raises FieldError."""
        found = [
            (str(document.source), _from_document(document, wanted.key))
            for document in self._documents.get(wanted.secret, ())
            if wanted.namespace is None
            or document.get("metadata").get("namespace").text(wanted.namespace) == wanted.namespace
        ]
        if (path := self._path(wanted)) is not None:
            found.append((str(path), _from_file(path, wanted)))
        passwords = {password: where for where, password in found if password is not None}
        if len(passwords) > 1:
            raise FieldError(wanted.source, f"{' and '.join(passwords.values())} have different passwords")
        if "" in passwords:
            raise FieldError(wanted.source, f"the password in {passwords['']} is empty")
        return next(iter(passwords), None)

    def explain_absence(self, wanted: SecretKey) -> str:
        """Say how to provide a password that was not found."""
        path = self._path(wanted) or f"DIR/{wanted.secret}/{wanted.key}, with --secrets DIR"
        return (
            f"the password is missing: add the Secret {wanted.secret} with the key {wanted.key} to the files,"
            f" or write it into {path}"
        )

    def _path(self, wanted: SecretKey) -> Path | None:
        if self._folder is None or not (_FILE_NAME.fullmatch(wanted.secret) and _FILE_NAME.fullmatch(wanted.key)):
            return None
        path = self._folder / wanted.secret
        # One mounted Secret may have a key for each user.
        return path if not wanted.is_explicit and os.path.isfile(path) else path / wanted.key  # noqa: PTH113 - Path raises for a long name


def _from_document(document: Field, key: str) -> str | None:
    if document.get("sops"):
        raise document.get("sops").error("shows that the Secret is encrypted; decrypt it first")
    if field := document.get("stringData").get(key):
        return field.text("")
    if not (field := document.get("data").get(key)):
        return None
    try:
        return base64.b64decode("".join(field.text("").split()), validate=True).decode()
    except ValueError:
        raise field.error("must be base64 of text in UTF-8; stringData takes the text itself") from None


def _from_file(path: Path, wanted: SecretKey) -> str | None:
    try:
        return text_of(read_input(path, _PASSWORD_BYTES_MAX)).rstrip("\r\n")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise FieldError(wanted.source, f"cannot read {path}: {error.strerror}") from None
    except ValueError as error:
        raise FieldError(wanted.source, f"{path}: {error}") from None
