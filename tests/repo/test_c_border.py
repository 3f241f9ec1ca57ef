"""The declarations of the border between C and Python agree with both sides."""

import ast
import re
import sys

import pytest
from tools.native_border import generate

from corral.system.native import NATIVE, shared_with_c
from tests.support.paths import REPOSITORY

needs_c = pytest.mark.skipif(NATIVE is None or sys.platform != "linux", reason="needs the whole C extension")


def test_the_generated_files_are_current():
    stale = [path.name for path, text in generate().items() if path.read_text(encoding="utf-8") != text]
    assert not stale, "run python -m tools.native_border"


@needs_c
def test_the_stub_has_the_names_of_the_extension():
    stub = ast.parse((REPOSITORY / "src/corral/system/_native.pyi").read_text(encoding="utf-8"))
    for node in (node for node in stub.body if isinstance(node, ast.ClassDef)):
        real = NATIVE if node.name == "Extension" else getattr(NATIVE, node.name.lstrip("_"))
        declared = {member.name if isinstance(member, ast.FunctionDef) else member.target.id for member in node.body}
        assert {name for name in declared ^ set(vars(real)) if not name.startswith("__")} == set()


@needs_c
@pytest.mark.parametrize(
    ("name", "message"), [("in_nothing", "does not know in_nothing"), ("in_segments", "no slot active")]
)
def test_a_class_that_does_not_fit_is_refused(name, message):
    with pytest.raises(TypeError, match=message):
        shared_with_c(name)(type("Segments", (), {"active": None}))


def test_each_twin_exists():
    sources = (path.read_text(encoding="utf-8") for path in (REPOSITORY / "src").rglob("*.py"))
    twins = [twin for source in sources for twin in re.findall(r"# Twin in C: (\w+) in (\S+)", source)]
    assert twins
    for function, path in twins:
        assert re.search(rf"^\w.*\b{function}\(", (REPOSITORY / path).read_text(encoding="utf-8"), re.MULTILINE), (
            function
        )


def test_private_names_that_c_looks_up_are_marked():
    """Renaming one would fail only when a request takes that path."""
    c_files = (path for path in (REPOSITORY / "native").rglob("*.[ch]") if path.name != "shared_classes.h")
    used = {name for path in c_files for name in re.findall(r'"(_[a-z]\w*)"', path.read_text(encoding="utf-8"))}
    sources = (path.read_text(encoding="utf-8") for path in (REPOSITORY / "src").rglob("*.py"))
    lines = (line for source in sources for line in source.splitlines() if line.endswith("# Used by C"))
    of_python = {"_fields", "_ssl", "_zstd"}
    assert {re.search(r"\b_\w+", line)[0] for line in lines} == used - of_python
