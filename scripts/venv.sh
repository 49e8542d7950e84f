#!/usr/bin/env bash
# Prints the folder of an environment with this checkout, the tests' packages and a release of
# CPython. That is .venv if it has this release. Otherwise the script makes one in .venv-python.
#
#   ./scripts/venv.sh 3.15
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh

release=${1:?give a release of Python, such as 3.15}
venv=.venv-python/venv-$release
[ -x .venv/bin/uv ] || {
    echo ".venv/bin/uv is missing: run ./scripts/test.sh first" >&2
    exit 1
}
if is_release .venv/bin/python "$release"; then
    echo .venv
    exit
fi

mkdir -p .venv-python
exec 9>"$venv.lock"
! command -v flock >/dev/null || flock 9 # another part of the sweep may be making the same
if ! is_usable "$venv/bin/python" || ! "$venv/bin/pip" --version >/dev/null 2>&1; then
    python=$(./scripts/cpython.sh "$release")
    "$python" -m venv --clear "$venv"
fi
.venv/bin/uv pip install -q --python "$venv" -r scripts/requirements.txt
# Another process may be using the package, which a second installation would briefly remove.
cmp -s pyproject.toml "$venv/made-from" || {
    .venv/bin/uv pip install -q --python "$venv" --no-deps --no-build-isolation -e .
    cp pyproject.toml "$venv/made-from"
}
echo "$venv"
