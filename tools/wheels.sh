#!/usr/bin/env bash
# Builds a wheel with the compiled module for each CPython here, into dist/. PYTHONS names others than those on the PATH.
# On Linux for x86-64, tools/cross.py also builds each for Arm Linux.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
built=0
for python in ${PYTHONS:-python3.11 python3.12 python3.13 python3.14}; do
    "$python" -c '' 2>/dev/null || continue
    rm -rf build "$tools/wheel"
    "$python" -m pip wheel --disable-pip-version-check --quiet --no-deps --wheel-dir "$tools/wheel" .
    wheel=$(echo "$tools"/wheel/*.whl)
    if [[ $("$python" -m zipfile --list "$wheel") != *corral/_native* ]]; then
        echo "the compiled module is missing in ${wheel##*/}: see the compiler's messages with $python -m pip wheel -v ." >&2
        exit 1
    fi
    mkdir -p dist
    # With another tag the wheel fits machines with an older C library, too.
    if command -v auditwheel >/dev/null; then
        auditwheel repair --wheel-dir dist "$wheel" >/dev/null
    else
        cp "$wheel" dist/
    fi
    if [[ $(uname -sm) == "Linux x86_64" ]]; then
        .venv/bin/python -m tools.cross wheel "$python" dist
    fi
    built=$((built + 1))
done
rm -rf build
if [ $built = 0 ]; then
    echo "there is no python3.11 or newer on the PATH; name interpreters with PYTHONS" >&2
    exit 1
fi
ls dist/*.whl
