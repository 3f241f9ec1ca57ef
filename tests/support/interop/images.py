"""Builds the Dockerfile with buildah, without an engine and without an image registry.

The base image is a substitute: Debian as in the official ``python:X-slim``, but with conda-forge's Python.
Images and layers stay in ``.peers/images``, so that the next build repeats only what has changed.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import tempfile
from pathlib import Path

from tests.support.interop.peers import PEERS, check_declared
from tests.support.paths import REPOSITORY

DOCKERFILE = REPOSITORY / "deploy/container/Dockerfile"
PYTHON = re.search(r"^ARG PYTHON=(.+)", DOCKERFILE.read_text(), re.MULTILINE)[1]
_STORE = (PEERS / "images").resolve()
BUILDAH = ["buildah", f"--root={_STORE}/layers", f"--runroot={_STORE}/state"]
"""It leaves mounts behind, so run it in a mount namespace of its own."""
# Otherwise each unmount syncs the whole disk, with the files of all other tests.
BUILDAH += ["--storage-driver=overlay", "--storage-opt=overlay.mountopt=volatile"]
_BASE = f"docker.io/library/python:{PYTHON}-slim"
_DEBIAN = "trixie"
_PATH = "PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"


def buildah(*arguments):
    """Run buildah, and return its output. Its errors go to the caller's stderr."""
    command = ["unshare", "--mount", *BUILDAH, *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def build(target=None, output=None):
    """Build a target of the Dockerfile, or its default, and return the image's id. ``output`` gets the progress."""
    check_declared("images")
    if not any(_BASE in (image["names"] or ()) for image in json.loads(buildah("images", "--json")) or ()):
        _make_base(output)
    with tempfile.NamedTemporaryFile("r") as image:
        options = ["--layers", "--format=docker", "--isolation=chroot", "--pull-never", f"--iidfile={image.name}"]
        options += [f"--target={target}"] if target else []
        _run(["unshare", "--mount", *BUILDAH, "bud", *options, "--file", DOCKERFILE, REPOSITORY], output)
        return Path(image.name).read_text().removeprefix("sha256:")


def configuration(image):
    """The image's user, variables, entry point and health check, under Docker's names."""
    return json.loads(buildah("inspect", "--type=image", image))["Docker"]["config"]


def _run(command, output):
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=True)


def _make_base(output):
    with tempfile.TemporaryDirectory(dir=_STORE) as directory:
        root = Path(directory, "root")
        _install_debian(root, output)
        _install_python(root, output)
        container = buildah("from", "scratch")
        # `buildah copy` is several times slower.
        script = f'target=$({shlex.join([*BUILDAH, "mount", container])}); cp --archive "$1/." "$target"'
        _run(["unshare", "--mount", "sh", "-ec", script, "sh", root], output)
    buildah("config", "--env", _PATH, container)
    buildah("commit", "--quiet", "--rm", "--format=docker", container, _BASE)


def _install_debian(root, output):
    """The image reaches Debian's packages in the same way as this machine."""
    settings = subprocess.check_output(["apt-config", "dump", "Acquire"], text=True).splitlines()
    options = [f"--aptopt={line}" for line in settings if re.search("Proxy|Check-", line)]
    options += ['--aptopt=Acquire::Languages "none"', '--aptopt=Acquire::GzipIndexes "true"']
    options += [
        "--mode=root",
        "--variant=minbase",
        "--dpkgopt=force-unsafe-io",
        "--dpkgopt=path-exclude=/usr/share/man/*",
    ]
    source = f"deb {_debian_mirror()} {_DEBIAN} main"
    _run(["unshare", "--mount", "mmdebstrap", *options, _DEBIAN, root, source], output)


def _debian_mirror():
    """Where apt gets Debian's main archive. Only the release files tell it from other archives."""
    command = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian", "Component: main"]
    if not (mirrors := subprocess.check_output(command, text=True).split()):
        raise RuntimeError("apt has no package list of Debian: add a mirror to its sources, and run `apt-get update`")
    return mirrors[0]


def _install_python(root, output):
    # In /usr/local, its copies of OpenSSL and other libraries would replace Debian's for all programs.
    home = root / "opt/python"
    options = ["--quiet", "--yes", "--always-copy", "--no-pyc", "--prefix", home, "--relocate-prefix", "/opt/python"]
    package = f"python={PYTHON}.*=*_cp{PYTHON.replace('.', '')}"
    _run(["micromamba", "create", *options, "--channel", "conda-forge", package], output)
    (root / "usr/local/bin/python").symlink_to("/opt/python/bin/python")
    # The official image has no bytecode either.
    for cache in list(home.rglob("__pycache__")):
        shutil.rmtree(cache)
    # A mirror or a proxy of PyPI may have a certificate that only this machine trusts.
    shutil.copy(os.environ.get("PIP_CERT") or ssl.get_default_verify_paths().cafile, root / "etc/pip.crt")
    index = [f"index-url = {url}"] if (url := os.environ.get("PIP_INDEX_URL")) else []
    lines = ["[global]", "cert = /etc/pip.crt", "timeout = 180", "disable-pip-version-check = true", *index]
    (root / "etc/pip.conf").write_text("".join(f"{line}\n" for line in lines))
