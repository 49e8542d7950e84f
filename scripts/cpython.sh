#!/usr/bin/env bash
# Prints the path of a release of CPython: the one on the PATH, or else conda-forge's, which
# micromamba installs in .venv-python.
#
#   ./scripts/cpython.sh 3.14
set -euo pipefail
cd "$(dirname "$0")/.."

release=${1:?give a release of Python, such as 3.14}
home=$PWD/.venv-python/$release
if "python$release" -c '' 2>/dev/null; then
    command -v "python$release"
    exit
fi
mkdir -p .venv-python
exec 9>"$home.lock"
! command -v flock >/dev/null || flock 9 # another part of the sweep may be installing the same release
if [ ! -x "$home/bin/python" ]; then
    command -v micromamba >/dev/null || {
        echo "neither python$release nor micromamba is on the PATH" >&2
        exit 1
    }
    micromamba create -q -y -p "$home" -c conda-forge "python=$release" >&2
fi
echo "$home/bin/python"
