"""Matches property names with the patterns of a JSON Schema, in bounded time."""

from __future__ import annotations

import functools
import json
import subprocess
from typing import TYPE_CHECKING, Final

import re2

from corral.schemas.kinds import SchemaError
from corral.system import timeouts
from corral.system.child_python import python_command

if TYPE_CHECKING:
    from collections.abc import Callable

_CHILD_STEPS: Final = 5000
"""What a child process counts as, of a comparison's steps."""
_CHILD: Final = """
import json, re, resource, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
resource.setrlimit(resource.RLIMIT_CPU, (2, 2))
pattern, names = json.load(sys.stdin)
pattern = re.compile(re.sub(r"\\(\\?<(?=\\w)", "(?P<", pattern), re.ASCII)
print(json.dumps([name for name in names if pattern.search(name)]))
"""


def matching_names(pattern: str, names: tuple[str, ...], count_step: Callable[[int], None]) -> frozenset[str]:
    """The names in which a pattern is found. Raises SchemaError."""
    options = re2.Options()
    options.log_errors = False
    try:
        compiled = re2.compile(pattern, options)
    except re2.error:
        count_step(_CHILD_STEPS)
        return _match_by_backtracking(pattern, names)
    return frozenset(name for name in names if compiled.search(name) is not None)


@functools.lru_cache(maxsize=64)
def _match_by_backtracking(pattern: str, names: tuple[str, ...]) -> frozenset[str]:
    """For look-arounds and back references, which RE2 lacks. ``re`` can take hours, so it runs in a process."""
    command, request = python_command("-S", "-c", _CHILD), json.dumps([pattern, names]).encode()
    try:
        ended = subprocess.run(command, input=request, capture_output=True, timeout=timeouts.job_s(), check=True)
    except subprocess.SubprocessError as error:
        reason = "its syntax is not supported" if getattr(error, "returncode", 0) > 0 else "it takes too long"
        raise SchemaError(f"the pattern {pattern[:200]} cannot be compared: {reason}") from None
    return frozenset(json.loads(ended.stdout))
