#!/usr/bin/env bash
# Builds the wheel for Arm Linux, and tests it under qemu's user mode. Arguments go to pytest.
# It takes about 12 minutes of CPU. `-m "not control and not soak"` adds the slow tests of the C extension.
# It needs Debian or Ubuntu, and tools/peers.sh for the clients. Arm's Python and qemu are unpacked into .peers/arm.
# Afterwards, `.peers/arm/3.11/bin/python -m pytest FILE` runs any other test there.
# Emulation shows results. It shows neither speed nor Arm's weaker memory order: see docs/internals/threads.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

python=.venv/bin/python
version=$("$python" -c 'import sys; print("%d.%d" % sys.version_info[:2])')
arm="$PWD/.peers/arm/$version"
# Hypothesis parses each module that is not below a directory with this name. Under emulation that takes minutes.
libraries="$arm/libraries/site-packages" corral="$arm/corral/site-packages"
export PYTHONDONTWRITEBYTECODE=
pip=("$python" -m pip install --quiet --disable-pip-version-check --no-warn-conflicts --only-binary :all:)
for glibc in $(seq 17 34); do
    pip+=(--platform "manylinux_2_${glibc}_aarch64")
done
pip+=(--platform manylinux2014_aarch64)

unpack() { # architecture, directory, packages; with their dependencies
    local apt="$arm/apt" package
    mkdir -p "$apt"/{lists,archives}/partial "$2"
    touch "$apt/status"
    local options=(
        -qq -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=1
        -o "Dir::State::Lists=$apt/lists" -o "Dir::State::status=$apt/status" -o "Dir::Cache=$apt"
    )
    apt-get "${options[@]}" update
    apt-get "${options[@]}" install --yes --download-only --no-install-recommends "${@:3}"
    for package in "$apt"/archives/*.deb; do
        dpkg-deb --extract "$package" "$2"
    done
    rm -rf "$apt"
}

if [[ ! -e $arm/unpacked ]]; then
    echo "arm.sh: unpacking qemu and Python $version for Arm into $arm"
    unpack "$(dpkg --print-architecture)" "$arm/qemu" qemu-user-static
    unpack arm64 "$arm/root" "python$version" libstdc++6
    # Where /lib is a link to /usr/lib, no package brings that link.
    [[ -e $arm/root/lib ]] || ln -s usr/lib "$arm/root/lib"
    touch "$arm/unpacked"
fi

build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
echo "arm.sh: building the wheel"
"$python" -m tools.cross wheel "$python" "$build"
wheel=$(echo "$build"/*.whl)

# The bytecode is compiled here, which is much faster than under emulation.
if ! cat pyproject.toml constraints.txt | cmp --silent - "$arm/libraries/installed"; then
    echo "arm.sh: installing the libraries"
    rm -rf "$arm/libraries"
    # pure-sasl has no wheel, and no test below needs it.
    "$python" -c 'import tomllib
project = tomllib.load(open("pyproject.toml", "rb"))["project"]
extras = [line for name in ("test", "schemas", "timeline") for line in project["optional-dependencies"][name]]
print(*(line.replace("kazoo[sasl]", "kazoo") for line in project["dependencies"] + extras if not line.startswith("corral")), sep="\n")' \
        >"$build/requirements.txt"
    "${pip[@]}" --compile --target "$libraries" --constraint constraints.txt --requirement "$build/requirements.txt"
    "$python" -m compileall -qq "$arm/root/usr/lib/python$version" || true
    cat pyproject.toml constraints.txt >"$arm/libraries/installed"
fi
rm -rf "$arm/corral"
"${pip[@]}" --compile --target "$corral" --no-deps "$wheel"

# Child processes are emulated, too, because sys.executable is this script.
# qemu's default processor has pointer authentication, whose emulation is slow. This one is that of Graviton 2 and Altra.
mkdir -p "$arm/bin"
cat >"$arm/bin/python" <<END
#!/bin/sh
export QEMU_CPU="\${QEMU_CPU:-neoverse-n1}"
export PYTHONHOME="$arm/root/usr" PYTHONPATH="$corral:$libraries\${PYTHONPATH:+:\$PYTHONPATH}"
exec "$arm/qemu/usr/bin/qemu-aarch64-static" -L "$arm/root" -0 "\$0" "$arm/root/usr/bin/python$version" "\$@"
END
chmod +x "$arm/bin/python"

"$arm/bin/python" -c 'import platform; from corral.system.native import NATIVE, WHY_NOT
assert platform.machine() == "aarch64" and NATIVE, WHY_NOT'
# Without the peers, pytest would skip the tests with clients and succeed.
"$python" -c 'import sys; from tests.support.interop.peers import missing_peers
sys.exit("arm.sh: run tools/peers.sh first" if missing_peers(["apache", "kafka", "kafka-4"]) else 0)'

mapfile -t tests < <(find tests -name "test_native_*.py" -not -path "tests/interop/*" | sort)
tests+=(
    # A broker and a server as processes. The clients in Python are emulated, too; kcat and those in Java are not.
    tests/interop/kafka/test_clients.py::{test_codecs_and_acknowledgements,test_kcat,test_java}
    tests/interop/zookeeper/test_jvm_clients.py::test_java_client
    tests/interop/zookeeper/test_kazoo.py
    # Files that were written on x86-64.
    tests/released/test_data.py::{test_znodes,test_a_broker}
)
# pytest rewrites the assertions once for both processors.
"$python" -m pytest --collect-only -qq -m "" "${tests[@]}" >/dev/null
"$arm/bin/python" -m pytest -m "interop and not control or not slow and not interop" -rs --timeout 1800 "$@" "${tests[@]}"
