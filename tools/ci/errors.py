"""The error that ends ``.ci/run`` before any check."""


class FileError(Exception):
    """A file of ``.ci`` is not understood. The message names the file and the cause."""
