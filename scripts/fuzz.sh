#!/usr/bin/env bash
# Fuzzes trioetcd's own parsers, after ./scripts/test.sh has made .venv. See --help.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/stages.sh

install_fuzzer
exec "$TRIOETCD_FUZZ_PYTHON" -m tests.fuzz "$@"
