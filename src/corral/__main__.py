"""``python -m corral`` is the ``corral`` command."""

import os
import sys


def _leave_working_directory() -> None:
    """Take the directory that ``-m`` has added out of the module path, unless Corral is installed there."""
    try:
        here = os.getcwd()  # noqa: PTH109 (pathlib could still come from that directory)
    except OSError:
        return
    if sys.flags.safe_path or sys.path[0] != here:
        return
    if __file__ == f"{here.rstrip('/')}/corral/__main__.py":
        # Child processes must find the same installation.
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (here, os.environ.get("PYTHONPATH"))))
    else:
        del sys.path[0]


if __name__ == "__main__":
    _leave_working_directory()

    from corral.cli.main import main

    main()
