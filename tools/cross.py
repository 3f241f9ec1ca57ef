"""Compiles the C extension for other systems, with the clang and the system headers that the package ziglang brings.

``python -m tools.cross check`` compiles each file for Arm Linux and for macOS, with warnings as errors.
``python -m tools.cross wheel PYTHON DIRECTORY`` builds a wheel for Arm Linux, for the version of that interpreter.
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

REPOSITORY = Path(__file__).resolve().parents[1]
ARM_LINUX = "aarch64-linux-gnu.2.17"
ARM_LINUX_TAG = "manylinux_2_17_aarch64"
MACOS = "aarch64-macos"
# The warnings of tools/sanitize.sh. Without optimizing and debug information, a file takes a fraction of a second.
CHECK_FLAGS = "-std=c11 -O0 -g0 -fno-sanitize=undefined -Wall -Wextra -Werror -Wno-missing-field-initializers"
# They replace the interpreter's own, which may name this machine's processor. setup.py adds the others.
WHEEL_FLAGS = "-DNDEBUG -fwrapv -g0"
DESCRIBE = """
import json, struct, sys, sysconfig
assert struct.calcsize("P") == 8 and sys.byteorder == "little", "its headers do not fit 64-bit Arm"
print(json.dumps(["%d%d" % sys.version_info[:2], sysconfig.get_path("include"), sysconfig.get_config_var("MULTIARCH")]))
"""


class Interpreter(NamedTuple):
    """What a build needs to know about a Python of this machine."""

    version: str
    include: str
    multiarch: str | None

    @classmethod
    def describe(cls, python: str) -> Interpreter:
        """Ask an interpreter."""
        return cls(*json.loads(subprocess.check_output([python, "-c", DESCRIBE])))

    def copy_headers(self) -> Path:
        """Copy its headers for another target. Types have the same sizes on all 64-bit systems that Corral supports.

        The path is always the same, so that zig finds the results of earlier runs in its cache.
        """
        include, copy = Path(self.include), REPOSITORY / "build" / "cross" / self.version
        shutil.copytree(include, copy, dirs_exist_ok=True)
        # Debian's pyconfig.h only chooses a file by the target, and just this machine's is installed.
        real = include.parent / (self.multiarch or "") / include.name / "pyconfig.h"
        if real.exists():
            shutil.copy2(real, copy)
        return copy


def compiler(target: str) -> list[str]:
    """The command that compiles and links for a target."""
    package = find_spec("ziglang")
    if package is None or package.origin is None:
        sys.exit(f"the compiler is missing: {sys.executable} -m pip install ziglang")
    return [str(Path(package.origin).with_name("zig")), "cc", "-target", target]


def check(target: str) -> bool:
    """Compile all files for a target. Returns whether that succeeded."""
    headers = Interpreter.describe(sys.executable).copy_headers()
    command = [*compiler(target), *CHECK_FLAGS.split(), "-Inative", "-isystem", str(headers)]
    sources = sorted(str(path.relative_to(REPOSITORY)) for path in (REPOSITORY / "native").rglob("*.c"))
    with tempfile.TemporaryDirectory() as build, ThreadPoolExecutor(os.cpu_count()) as pool:
        # An empty cache, because clang refuses a precompiled header that is older than its sources.
        environment = os.environ | {"ZIG_GLOBAL_CACHE_DIR": build, "ZIG_LOCAL_CACHE_DIR": build}

        def run(*arguments: str) -> bool:
            return subprocess.call([*command, *arguments], cwd=REPOSITORY, env=environment) == 0

        def compile_file(source: str) -> bool:
            return run(
                "-include-pch", f"{build}/native.pch", "-c", source, "-o", f"{build}/{source.replace('/', '-')}.o"
            )

        # Parsing Python.h for each file would take more than half of the time.
        has_header = run("-x", "c-header", "native/native.h", "-o", f"{build}/native.pch")
        failed = list(pool.map(compile_file, sources)).count(False) if has_header else len(sources)
    print(f"{target}: {len(sources) - failed} of {len(sources)} files compile")
    return not failed


def build_wheel(python: str, directory: Path) -> int:
    """Let setup.py build a wheel for Arm Linux. Returns the exit status."""
    interpreter = Interpreter.describe(python)
    command = shlex.join(compiler(ARM_LINUX))
    with tempfile.TemporaryDirectory() as build:
        # A build directory of its own, because setuptools packs whatever an earlier build has left.
        settings = Path(build, "setup.cfg")
        settings.write_text(f"[build]\nbuild_base = {build}\n[bdist_wheel]\nplat_name = {ARM_LINUX_TAG}\n")
        environment = os.environ | {
            "CC": command,
            "LDSHARED": f"{command} -shared -s",
            "CFLAGS": WHEEL_FLAGS,
            "CPPFLAGS": shlex.join(["-I", str(interpreter.copy_headers())]),
            "LDFLAGS": "",
            "SETUPTOOLS_EXT_SUFFIX": f".cpython-{interpreter.version}-aarch64-linux-gnu.so",
            "DIST_EXTRA_CONFIG": str(settings),
            "CORRAL_REQUIRE_NATIVE": "1",
        }
        pip = [python, "-m", "pip", "wheel", "--disable-pip-version-check", "--quiet", "--no-deps"]
        return subprocess.call([*pip, "--wheel-dir", str(directory), str(REPOSITORY)], env=environment)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.cross", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("check")
    wheel = commands.add_parser("wheel")
    wheel.add_argument("python")
    wheel.add_argument("directory", type=Path)
    arguments = parser.parse_args()
    if arguments.command == "wheel":
        return build_wheel(arguments.python, arguments.directory)
    results = [check(target) for target in (ARM_LINUX, MACOS)]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
