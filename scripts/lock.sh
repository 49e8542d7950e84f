#!/usr/bin/env bash
# Renews scripts/requirements.txt: the exact versions that the tests run with, on every Python that
# pyproject.toml allows.  Run it on purpose, then ./scripts/test.sh, and commit what changed.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh

python=$(choose_python) || {
    explain_missing_python
    exit 1
}
LOCK=scripts/requirements.txt
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT

"$python" -m venv "$tools"
"$tools/bin/python" -m pip install -q 'uv>=0.9,<1'
"$tools/bin/uv" pip compile --quiet --upgrade --universal --python-version "${PYTHONS[0]}" --all-extras \
    --no-emit-index-url --no-emit-find-links --no-annotate \
    --custom-compile-command ./scripts/lock.sh pyproject.toml --output-file $LOCK
git diff --stat -- $LOCK
