#!/usr/bin/env bash
# Installs the development environment in .venv, and checks the project.
#
#   ./scripts/test.sh                     lint, types and the quick tests, within five minutes
#   ./scripts/test.sh --all               the same, and then scripts/slow-tests.sh
#   ./scripts/test.sh tests/actors/mvcc   only pytest with these arguments, slow tests included
#
# Without --all it needs only Python and PyPI, and installs nothing outside the clone.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh

# Without bytecode, each of the tests' many processes would compile all modules again.
unset PYTHONDONTWRITEBYTECODE

LOCK=scripts/requirements.txt # exact versions; ./scripts/lock.sh renews them

if needs_repair || ! .venv/bin/uv pip install -q --python .venv --offline --check -r $LOCK 2>/dev/null; then
    begin_installation
    echo "== Installing the tests' packages into .venv"
    .venv/bin/python -m pip install -q --disable-pip-version-check ${reinstall:+--ignore-installed} "$(grep '^uv==' $LOCK)"
    .venv/bin/uv pip install -q --python .venv ${reinstall:+--reinstall} -r $LOCK
    end_installation
fi
.venv/bin/uv pip install -q --python .venv --no-deps --no-build-isolation -e .

if [ $# -gt 0 ] && [ "$*" != --all ]; then
    rm -f build/last-run.tsv # `python -m tests.costs` reads it
    export TRIOETCD_TEST_PROGRESS=${TRIOETCD_TEST_PROGRESS:-build/last-run.tsv}
    exec .venv/bin/pytest -q -m "" "$@"
fi

echo "== Lint"
.venv/bin/ruff check .
.venv/bin/ruff format --check .

# mypy and codespell use only one core, so they run concurrently with the tests, and report after them.
echo "== Quick tests, types and spelling, on $(.venv/bin/python --version)"
report=$(mktemp)
trap 'rm -f "$report"' EXIT
{
    .venv/bin/mypy &&
        .venv/bin/codespell ./*.md actors deploy docs examples scripts tests trioetcd wire
} >"$report" &
status=0
.venv/bin/pytest -q -n logical --maxprocesses 6 || status=$?
wait $! || status=$?
cat "$report"
[ $status = 0 ] || exit $status

if [ $# -gt 0 ]; then
    ./scripts/slow-tests.sh
    exit
fi
echo "Lint, types and the quick tests passed in $SECONDS seconds."
echo "Left out: the slow tests counted above (long simulations, clusters of real processes, the browser,"
echo "earlier releases, the manual's procedures) and other environments. ./scripts/test.sh --all runs those"
echo "that CI runs, and ./scripts/sweep.sh runs all of them."
