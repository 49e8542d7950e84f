#!/usr/bin/env bash
# Runs a command in a fresh copy of the working tree, where the scripts use another Python.
#
#   ./scripts/on-python.sh 3.15 ./scripts/test.sh
set -euo pipefail
cd "$(dirname "$0")/.."

[ $# -gt 1 ] || {
    sed -n '2,4s/^# \{0,1\}//p' scripts/on-python.sh >&2
    exit 2
}
PYTHON=$(./scripts/cpython.sh "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod a+rx "$work" # some tests run members as another user

copy="$work/a path with spaces"
mkdir "$copy"
tar -c --exclude=./.git --exclude-from=<(sed 's,/$,,' .gitignore) . | tar -x -C "$copy"
[ ! -e .git ] || ln -s "$PWD/.git" "$copy"
export PYTHON PATH=$PATH:$PWD/.venv/bin # for the programs that the slow tests have installed
cd "$copy"
"${@:2}"
