#!/usr/bin/env bash
# Prints the path of a release of CPython: one that is on the PATH or that pyenv has, or else
# conda-forge's, which micromamba installs in .venv-python.
#
#   ./scripts/cpython.sh 3.15
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh

release=${1:?give a release of Python, such as 3.15}
home=$PWD/.venv-python/$release

is_suitable() {
    is_release "$1" "$release" && can_create_venv "$1"
}

if resolve_python is_suitable "python$release" || find_python is_suitable; then
    exit
fi
mkdir -p .venv-python
exec 9>"$home.lock"
! command -v flock >/dev/null || flock 9 # another part of the sweep may be installing the same release
if [ ! -x "$home/bin/python" ]; then
    command -v micromamba >/dev/null || {
        echo "Python $release with venv is missing. Install it, for example with \`uv python install $release\`" >&2
        echo "or \`pyenv install $release\`, or put micromamba on the PATH." >&2
        exit 1
    }
    micromamba create -q -y -p "$home" -c conda-forge "python=$release" >&2
fi
echo "$home/bin/python"
