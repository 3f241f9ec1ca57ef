"""The compiled module, which does the hottest work faster. Everything also works without it, in Python.

It is missing where there was no compiler. ``CORRAL_NATIVE=0`` switches it off.
"""

from __future__ import annotations

import importlib
import logging
import os
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from types import ModuleType

INTERFACE: Final = 27
"""The same number stands in ``native/module.c``; see there."""


def _load() -> tuple[ModuleType | None, str]:
    """The module, or None and the reason."""
    if os.environ.get("CORRAL_NATIVE", "1") in ("0", "false", "no"):
        return None, "CORRAL_NATIVE switches the compiled module off"
    if "t" in getattr(sys, "abiflags", ""):
        # The module relies on the interpreter's lock.
        return None, "there is no compiled module for free-threaded Python"
    try:
        module = importlib.import_module("corral._native")
    except ModuleNotFoundError:
        return None, "installed without a C compiler or the headers of Python, or with CORRAL_REQUIRE_NATIVE=0"
    except ImportError as error:
        return None, f"no compiled module: {error}"
    if getattr(module, "INTERFACE", 0) != INTERFACE:
        reason = "the compiled module is of another version; build it again: pip install --no-deps --editable ."
        logging.getLogger(__name__).warning("running without the compiled module: %s", reason)
        return None, reason
    return module, ""


_loaded = _load()
NATIVE: Final = _loaded[0]
WHY_NOT: Final = _loaded[1]
"""Why there is no module; empty if there is one."""
