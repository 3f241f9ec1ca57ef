"""The blocking twins are what the tool writes, and lack nothing."""

from __future__ import annotations

import importlib
import inspect
import subprocess
import sys
from pathlib import Path

import pytest
from tools import blocking


@pytest.fixture(scope="module")
def written() -> tuple[dict[Path, str], list[str]]:
    return blocking.generate()


def test_the_modules_are_what_the_tool_writes(written: tuple[dict[Path, str], list[str]]) -> None:
    files, _ = written
    assert [path for path, text in files.items() if path.read_text(encoding="utf-8") != text] == []
    assert {*(blocking.ROOT / "src/corral/sync/recipes").rglob("[!_]*.py")} <= files.keys()


def test_everything_can_be_translated(written: tuple[dict[Path, str], list[str]]) -> None:
    assert written[1] == []


@pytest.mark.parametrize("package", ["client", "recipes"])
def test_every_name_has_its_like(package: str) -> None:
    originals = importlib.import_module(f"corral.{package}")
    twins = importlib.import_module(f"corral.sync.{package}")
    assert set(originals.__all__) <= set(twins.__all__)
    for name in originals.__all__:
        original, twin = getattr(originals, name), getattr(twins, name)
        if original is twin:
            continue
        for member, value in vars(twin).items():
            assert not inspect.iscoroutinefunction(value), f"{name}.{member}"


def test_an_import_loads_only_the_recipe_that_is_named() -> None:
    command = (
        "import sys; from corral.sync.recipes import Lock; import corral.recipes as r; "
        "print(*sorted(name for name in sys.modules if name.startswith('corral.sync.recipes.')), 'Queue' in vars(r))"
    )
    done = subprocess.run([sys.executable, "-c", command], capture_output=True, text=True, check=True)
    loaded = [f"corral.sync.recipes.{name}" for name in ("locks", "locks.acquisition", "locks.lock", "ownership")]
    assert done.stdout.split() == [*loaded, "False"]


@pytest.mark.parametrize("package", ["corral.recipes", "corral.sync.recipes"])
def test_a_package_of_recipes_offers_every_name_of_its_modules(package: str) -> None:
    module = importlib.import_module(package)
    assert dir(module) == module.__all__
    for name in module.__all__:
        assert getattr(module, name) is not None
    with pytest.raises(AttributeError, match="'Nonsense'"):
        _ = module.Nonsense
