"""The checks of new JavaScript files pass a good file, and fail for each kind of fault."""

import subprocess

import pytest

from tests.support.paths import REPOSITORY

GOOD = "// @ts-check\n\n/** @param {number} value */\nexport function twice(value) {\n  return value * 2;\n}\n"


@pytest.mark.interop
@pytest.mark.repeat_once("npm downloads the checkers from a registry")
def test_faults_are_found(tmp_path):
    cases = {
        GOOD: None,
        GOOD.replace("// @ts-check\n\n", ""): "add the line // @ts-check",
        GOOD.replace("value * 2", "value.trim()"): "'trim' does not exist on type 'number'",
        GOOD.replace("value * 2", "value == 2"): "noDoubleEquals",
        GOOD.replace("value * 2", "value*2"): "format",
    }
    for text, message in cases.items():
        (tmp_path / "new.js").write_text(text)
        command = [REPOSITORY / "tools/javascript/check.sh", tmp_path / "new.js"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        assert (done.returncode != 0) == (message is not None), done.stdout
        assert (message or "") in done.stdout
