#!/bin/sh
# Installs the libraries of Corral and of the given extras, without Corral itself. The Dockerfile runs it.
set -eu
cd "$(dirname "$0")"

python - "$@" >requirements.txt <<'END'
import sys, tomllib

with open("pyproject.toml", "rb") as file:
    project = tomllib.load(file)["project"]
extras = (line for name in sys.argv[1:] for line in project["optional-dependencies"][name])
print(*project["dependencies"], *extras, sep="\n")
END
/usr/local/bin/python -m pip --python /opt/corral/bin/python install --no-cache-dir --no-compile \
  --find-links . --constraint constraints.txt --requirement requirements.txt
# A container cannot write bytecode. No server imports these folders.
python -m compileall -q -x '/(lexers|setuptools|tests)/' /opt/corral/lib
