"""Where remote segments are kept: a folder, or a bucket of an object store that speaks S3's protocol.

An object is there completely or not at all. All calls block, so they belong into threads.
"""

from __future__ import annotations

import base64
import errno
import hashlib
import importlib.util
import io
import os
import shutil
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, NamedTuple, Protocol
from urllib.parse import unquote, urlsplit

from corral.system import timeouts
from corral.system.disk.filesystem import REAL, sync_path
from corral.system.extras import install_hint
from corral.system.settings.redaction import redact_text

if TYPE_CHECKING:
    from collections.abc import Callable

_PART: Final = ".part"
_CHUNK_BYTES: Final = 1 << 20
_MULTIPART_BYTES: Final = 16 << 20
_DELETED_AT_ONCE: Final = 1000
"""The most that S3 takes."""
_MISSING: Final = ("404", "NoSuchKey", "NotFound")
_EXISTS: Final = ("409", "412", "ConditionalRequestConflict", "PreconditionFailed")
_UNSUPPORTED: Final = ("405", "501", "MethodNotAllowed", "NotImplemented")
_REFUSED_STATUS: Final = (400, 401, 403)
"""How stores refuse credentials. The response to HEAD has no error code, and an expired token gets 400."""
_ATTEMPTS: Final = 4
"""For each request, unless the settings of AWS tools have another number."""
_SINGLE_FAILURES: Final = 10
"""Single deletions end after this many failures in a row, because each one may take a timeout."""
_NO_HARD_LINKS: Final = (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP)
_CHECKSUMS: Final = "request_checksum_calculation"
_READ_ATTEMPTS: Final = 3
_CREATE_ATTEMPTS: Final = 3


class StoreError(Exception):
    """The store cannot be used now, or not for this. The text says what was tried, and what happened."""

    code = ""
    """S3's error code, if the store has responded."""


class MissingObjectError(StoreError):
    """The store does not have the object."""


class StoredObject(NamedTuple):
    name: str
    size: int
    modified_ms: int


class Store(Protocol):
    """Objects with names like ``orders/…/0/…``. All methods raise StoreError."""

    def put(self, name: str, file: BinaryIO) -> None:
        """Write a new object durably, or replace it."""

    def create(self, name: str, data: bytes) -> bool:
        """Write a small object unless it exists. Returns whether the object has this content now.

        So a call may be repeated after a lost response. Writers that compete must have different contents.
        """

    def get(self, name: str, position: int = 0, size: int | None = None) -> bytes:
        """Read an object, or a part of it."""

    def size(self, name: str) -> int:
        """The size of an object in bytes."""

    def objects(self, prefix: str) -> list[StoredObject]:
        """The objects whose names begin with a prefix that ends with a slash, sorted by name."""

    def is_empty(self) -> bool:
        """Whether the store has no object at all."""

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects; those that are not there are no error. If one fails, the others are still tried."""

    def abandon_uploads(self, prefix: str, before_ms: int, is_own: Callable[[str], bool] = bool) -> None:
        """Remove what is left of writes that began before a time (ms since the epoch) and never ended.

        ``is_own`` selects the names of the objects: other programs may write to the same location.
        """


def check_location(location: str) -> None:
    """Raise ValueError with the reason if :func:`open_store` does not take a location."""
    parts = urlsplit(location)
    if parts.scheme == "file":
        if parts.netloc or not parts.path.startswith("/"):
            raise ValueError("a folder is written as file:///FOLDER")
        if not Path(unquote(parts.path)).is_dir():
            # Created by hand, it is not confused with that of a disk that is not mounted.
            raise ValueError("this folder does not exist: create it")
    elif parts.scheme == "s3":
        if not parts.netloc:
            raise ValueError("a bucket is written as s3://BUCKET/PREFIX")
        if importlib.util.find_spec("boto3") is None:
            raise ValueError(f"object stores need a library: {install_hint('s3')}")
    else:
        raise ValueError("accepted are file:///FOLDER and s3://BUCKET/PREFIX")


def open_store(location: str) -> Store:
    """The store of ``file:///FOLDER`` or ``s3://BUCKET/PREFIX``. Nothing is asked yet."""
    parts = urlsplit(location)
    if parts.scheme == "file":
        return Folder(Path(unquote(parts.path)))
    return Bucket(parts.netloc, parts.path.strip("/"))


class Folder:
    """See :class:`Store`."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def _check(self) -> None:
        """Perhaps the folder is on a disk that is not mounted now: then its objects must not be taken for deleted."""
        if not self._path.is_dir():
            raise StoreError(f"the folder {self._path} does not exist")

    def put(self, name: str, file: BinaryIO) -> None:
        """See :class:`Store`."""
        self._write(name, file, Path.replace)

    def create(self, name: str, data: bytes) -> bool:
        """See :class:`Store`."""
        self._write(name, io.BytesIO(data), _rename_unless_present)
        return self.get(name) == data

    def _write(self, name: str, file: BinaryIO, rename: Callable[[Path, Path], object]) -> None:
        path = self._path / name
        # Several brokers may write the same object at the same time.
        part = path.with_name(f"{path.name}.{os.urandom(4).hex()}{_PART}")
        try:
            copy, is_new = self._create(part)
            with copy:
                shutil.copyfileobj(file, copy, _CHUNK_BYTES)
                copy.flush()
                os.fsync(copy.fileno())
            rename(part, path)
            REAL.sync_directory(path.parent)
            if is_new:
                sync_path(path.parent)
        except OSError as error:
            with suppress(OSError):
                part.unlink()
            raise StoreError(f"cannot write {path}: {error.strerror}") from error

    def _create(self, path: Path, attempts: int = _CREATE_ATTEMPTS) -> tuple[BinaryIO, bool]:
        """Open a new file, and say whether its directory is new, too."""
        self._check()
        is_new = not path.parent.is_dir()
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            return path.open("wb"), is_new
        except (FileNotFoundError, FileExistsError):
            # A deletion of other objects removes the directory if it finds it empty.
            if attempts == 1:
                raise
            return self._create(path, attempts - 1)[0], True

    def get(self, name: str, position: int = 0, size: int | None = None) -> bytes:
        """See :class:`Store`."""
        path = self._path / name
        try:
            with path.open("rb") as file:
                file.seek(position)
                return file.read(-1 if size is None else size)
        except FileNotFoundError:
            raise MissingObjectError(f"{path} does not exist") from None
        except OSError as error:
            raise StoreError(f"cannot read {path}: {error.strerror}") from error

    def size(self, name: str) -> int:
        """See :class:`Store`."""
        path = self._path / name
        try:
            return path.stat().st_size
        except FileNotFoundError:
            raise MissingObjectError(f"{path} does not exist") from None
        except OSError as error:
            raise StoreError(f"cannot read {path}: {error.strerror}") from error

    def objects(self, prefix: str) -> list[StoredObject]:
        """See :class:`Store`."""
        return sorted(each for each in self._files(prefix) if not each.name.endswith(_PART))

    def is_empty(self) -> bool:
        """See :class:`Store`."""
        return next(self._files(""), None) is None

    def _files(self, prefix: str) -> Iterator[StoredObject]:
        self._check()
        try:
            for directory, subdirectories, names in os.walk(self._path / prefix, onerror=_raise_unless_missing):
                # At the top of a mounted disk, only root can read this one. No topic can have its name.
                subdirectories[:] = [name for name in subdirectories if name != "lost+found"]
                for name in names:
                    path = Path(directory, name)
                    try:
                        status = path.stat()
                    except FileNotFoundError:
                        continue
                    modified_ms = status.st_mtime_ns // 1_000_000
                    yield StoredObject(path.relative_to(self._path).as_posix(), status.st_size, modified_ms)
        except OSError as error:
            raise StoreError(f"cannot list {self._path / prefix}: {error.strerror}") from error

    def delete(self, names: Sequence[str]) -> None:
        """See :class:`Store`."""
        self._check()
        failure = None
        for name in names:
            try:
                (self._path / name).unlink(missing_ok=True)
            except OSError as error:
                failure = StoreError(f"cannot delete {self._path / name}: {error.strerror}")
        for directory in sorted({parent for name in names for parent in Path(name).parents[:-1]}, reverse=True):
            with suppress(OSError):  # it is not empty
                (self._path / directory).rmdir()
        if failure is not None:
            raise failure

    def abandon_uploads(self, prefix: str, before_ms: int, is_own: Callable[[str], bool] = bool) -> None:
        """See :class:`Store`."""
        old = [file.name for file in self._files(prefix) if file.modified_ms < before_ms]
        self.delete([name for name in old if name.endswith(_PART) and is_own(name.rsplit(".", 2)[0])])


def _rename_unless_present(part: Path, path: Path) -> None:
    try:
        os.link(part, path)
    except FileExistsError:
        pass
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        if not path.exists():
            part.replace(path)
    part.unlink(missing_ok=True)


def _raise_unless_missing(error: OSError) -> None:
    """A directory that cannot be listed must not look empty. One that does not exist has no objects."""
    if not isinstance(error, FileNotFoundError):
        raise error


def _add_content_md5(request: Any, **_: object) -> None:
    """Since version 1.36, boto3 sends other checksums. Older servers insist on this one."""
    body, md5 = request.body, hashlib.md5(usedforsecurity=False)
    if hasattr(body, "read"):
        start = body.tell()
        while chunk := body.read(_CHUNK_BYTES):
            md5.update(chunk)
        body.seek(start)
    else:
        md5.update(body or b"")
    del request.headers["Content-MD5"]
    request.headers["Content-MD5"] = base64.b64encode(md5.digest()).decode("ascii")


def _take_condition(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    """boto3 knows the parameter IfNoneMatch only since version 1.35."""
    context["if_none_match"] = params.pop("IfNoneMatch", None)


def _add_condition(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    if context["if_none_match"]:
        params["headers"]["If-None-Match"] = context["if_none_match"]


def _current_credentials(session: Any) -> object:
    credentials = session.get_credentials()
    return credentials and credentials.get_frozen_credentials()


def _has_content(entry: dict[str, Any]) -> bool:
    """Consoles create an empty key that ends with a slash for a folder."""
    return bool(entry["Size"]) or not entry["Key"].endswith("/")


class _KeptOpen:
    """boto3 closes the file of an upload, which a second attempt needs."""

    def __init__(self, file: BinaryIO) -> None:
        self.read, self.seek, self.tell = file.read, file.seek, file.tell

    def close(self) -> None:
        pass


class Bucket:
    """See :class:`Store`. The usual settings of AWS tools name the server and the credentials."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self._place = f"s3://{bucket}/{self._prefix}"
        self._client: Any = None
        self._credentials: object = None
        self._lock = threading.Lock()

    def _connect(self) -> Any:
        with self._lock:
            if self._client is None:
                # Imported here because it takes longer than the start of a broker.
                import boto3
                from botocore.config import Config
                from botocore.session import get_session

                session = get_session()
                self._credentials = _current_credentials(session)
                has_mode = "AWS_RETRY_MODE" in os.environ or "retry_mode" in session.get_scoped_config()
                retries = {
                    "mode": session.get_config_variable("retry_mode") if has_mode else "standard",
                    "total_max_attempts": session.get_config_variable("max_attempts") or _ATTEMPTS,
                }
                # Several stores refuse the CRC trailers that boto3 sends by default. All of them verify Content-MD5.
                is_chosen = f"AWS_{_CHECKSUMS.upper()}" in os.environ or _CHECKSUMS in session.get_scoped_config()
                uses_md5 = _CHECKSUMS in Config.OPTION_DEFAULTS and not is_chosen
                config = Config(
                    connect_timeout=timeouts.remote_s(),
                    read_timeout=timeouts.remote_s(),
                    retries=retries,
                    max_pool_connections=32,
                    **({_CHECKSUMS: "when_required"} if uses_md5 else {}),
                )
                self._client = boto3.session.Session(botocore_session=session).client("s3", config=config)
                for operation in ("DeleteObjects", *(("PutObject", "UploadPart") if uses_md5 else ())):
                    self._client.meta.events.register(f"before-sign.s3.{operation}", _add_content_md5)
                self._client.meta.events.register("before-parameter-build.s3.PutObject", _take_condition)
                self._client.meta.events.register("before-call.s3.PutObject", _add_condition)
            return self._client

    def _ask(self, action: str, call: Callable[[Any], Any]) -> Any:
        from boto3.exceptions import Boto3Error
        from botocore.exceptions import BotoCoreError, ClientError
        from botocore.parsers import ResponseParserError

        try:
            return self._call(call)
        except ClientError as error:
            code = error.response.get("Error", {}).get("Code") or "unknown"
            failure = (MissingObjectError if code in _MISSING else StoreError)(redact_text(f"cannot {action}: {error}"))
            failure.code = code
            raise failure from error
        except (Boto3Error, BotoCoreError, OSError, ResponseParserError) as error:
            raise StoreError(redact_text(f"cannot {action}: {error}")) from error
        except ValueError as error:
            hint = "Check the AWS settings; AWS_ENDPOINT_URL begins with http:// or https://"
            raise StoreError(redact_text(f"cannot {action}: {error}. {hint}")) from error

    def _call(self, call: Callable[[Any], Any]) -> Any:
        """Repeat a refused call if the credentials have changed: boto3 reads a credentials file only once."""
        from botocore.exceptions import ClientError, NoCredentialsError
        from botocore.session import get_session

        client = self._connect()
        try:
            return call(client)
        except NoCredentialsError:
            with self._lock:
                self._client = None
            raise
        except ClientError as error:
            if error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") not in _REFUSED_STATUS:
                raise
            with self._lock:
                if self._client is client:
                    if _current_credentials(get_session()) == self._credentials:
                        raise
                    self._client = None
        return call(self._connect())

    def put(self, name: str, file: BinaryIO) -> None:
        """See :class:`Store`."""
        from boto3.s3.transfer import TransferConfig

        config = TransferConfig(
            multipart_threshold=_MULTIPART_BYTES, multipart_chunksize=_MULTIPART_BYTES, use_threads=False
        )
        start = file.tell()

        def upload(client: Any) -> None:
            file.seek(start)
            client.upload_fileobj(_KeptOpen(file), self._bucket, self._prefix + name, Config=config)

        self._ask(f"write {self._place}{name}", upload)

    def create(self, name: str, data: bytes) -> bool:
        """See :class:`Store`. On a server without conditional writes, only the reads before and after protect it."""
        with suppress(MissingObjectError):
            return self.get(name) == data
        request = {"Bucket": self._bucket, "Key": self._prefix + name, "Body": data, "IfNoneMatch": "*"}
        try:
            self._ask(f"write {self._place}{name}", lambda client: client.put_object(**request))
        except StoreError as error:
            if error.code in _UNSUPPORTED:
                self.put(name, io.BytesIO(data))
            elif error.code not in _EXISTS:
                raise
        return self.get(name) == data

    def get(self, name: str, position: int = 0, size: int | None = None) -> bytes:
        """See :class:`Store`."""
        end = "" if size is None else position + size - 1
        options = {"Range": f"bytes={position}-{end}"} if position or size is not None else {}

        def read(client: Any) -> bytes:
            data: bytes = client.get_object(Bucket=self._bucket, Key=self._prefix + name, **options)["Body"].read()
            return data

        def read_with_retries(client: Any) -> bytes:
            from botocore.exceptions import IncompleteReadError, ReadTimeoutError, ResponseStreamingError

            # boto3 repeats a request, but not one whose body is cut off.
            for _ in range(_READ_ATTEMPTS - 1):
                with suppress(IncompleteReadError, ReadTimeoutError, ResponseStreamingError):
                    return read(client)
            return read(client)

        content: bytes = self._ask(f"read {self._place}{name}", read_with_retries)
        return content

    def size(self, name: str) -> int:
        """See :class:`Store`."""
        head = self._ask(
            f"read {self._place}{name}",
            lambda client: client.head_object(Bucket=self._bucket, Key=self._prefix + name),
        )
        return int(head["ContentLength"])

    def objects(self, prefix: str) -> list[StoredObject]:
        """See :class:`Store`."""

        def pages(client: Any) -> list[StoredObject]:
            found = client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=self._prefix + prefix)
            return [
                StoredObject(
                    each["Key"].removeprefix(self._prefix), each["Size"], int(each["LastModified"].timestamp() * 1000)
                )
                for page in found
                for each in page.get("Contents", ())
                if _has_content(each)
            ]

        return sorted(self._ask(f"list {self._place}{prefix}", pages))

    def is_empty(self) -> bool:
        """See :class:`Store`."""

        def has_objects(client: Any) -> bool:
            pages = client.get_paginator("list_objects_v2").paginate(Bucket=self._bucket, Prefix=self._prefix)
            return any(_has_content(entry) for page in pages for entry in page.get("Contents", ()))

        return not self._ask(f"list {self._place}", has_objects)

    def delete(self, names: Sequence[str]) -> None:
        """See :class:`Store`."""
        left: list[str] = []
        for start in range(0, len(names), _DELETED_AT_ONCE):
            keys = [{"Key": self._prefix + name} for name in names[start : start + _DELETED_AT_ONCE]]
            try:
                response = self._ask(f"delete objects of {self._place}", partial(self._delete, keys))
            except StoreError as error:
                if not error.code:
                    raise
                # Some stores lack DeleteObjects.
                response = {"Errors": keys}
            left += [entry["Key"] for entry in response.get("Errors", ()) if entry.get("Code") not in _MISSING]
        self._delete_singly(left)

    def _delete_singly(self, keys: Sequence[str]) -> None:
        failure, in_a_row = None, 0
        for key in keys:
            try:
                with suppress(MissingObjectError):
                    self._ask(f"delete s3://{self._bucket}/{key}", partial(self._delete_one, key))
                in_a_row = 0
            except StoreError as error:
                failure, in_a_row = error, in_a_row + 1
                if in_a_row == _SINGLE_FAILURES:
                    break
        if failure is not None:
            raise failure

    def _delete_one(self, key: str, client: Any) -> None:
        client.delete_object(Bucket=self._bucket, Key=key)

    def _delete(self, keys: list[dict[str, str]], client: Any) -> Any:
        return client.delete_objects(Bucket=self._bucket, Delete={"Objects": keys, "Quiet": True})

    def abandon_uploads(self, prefix: str, before_ms: int, is_own: Callable[[str], bool] = bool) -> None:
        """See :class:`Store`."""

        def abort(client: Any) -> None:
            pages = client.get_paginator("list_multipart_uploads").paginate(
                Bucket=self._bucket, Prefix=self._prefix + prefix
            )
            for page in pages:
                for each in page.get("Uploads", ()):
                    # Some servers do not say when an upload has begun: it may be under way.
                    is_old = "Initiated" in each and each["Initiated"].timestamp() * 1000 < before_ms
                    if is_old and is_own(each["Key"].removeprefix(self._prefix)):
                        client.abort_multipart_upload(Bucket=self._bucket, Key=each["Key"], UploadId=each["UploadId"])

        self._ask(f"remove unfinished uploads to {self._place}{prefix}", abort)
