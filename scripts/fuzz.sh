#!/usr/bin/env bash
# Fuzzes trioetcd's own parsers, in the .venv which ./scripts/test.sh has made. See --help.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -x .venv/bin/uv ] || {
    echo ".venv/bin/uv is missing: run ./scripts/test.sh first" >&2
    exit 1
}
.venv/bin/uv pip install -q --python .venv -r tests/fuzz/requirements.txt
exec .venv/bin/python -m tests.fuzz "$@"
