"""The programs in examples/."""

from __future__ import annotations

import sys

from tests.support.paths import REPOSITORY

EXAMPLES = REPOSITORY / "examples"


def test_none_has_the_name_of_a_standard_module() -> None:
    """Python looks for modules beside the program first: ``queue.py`` would break asyncio there."""
    names = {path.stem for path in EXAMPLES.glob("*.py")}
    assert len(names) > 10
    assert names.isdisjoint(sys.stdlib_module_names)
