#!/usr/bin/env bash
# Runs the slow tests as CI does, in the .venv that ./scripts/test.sh has made.
# This is the second half of `./scripts/test.sh --all`. It installs system packages on Debian.
#
#   ./scripts/slow-tests.sh             with the number of commits as the number of the share
#   ./scripts/slow-tests.sh --share 3   with another share; see docs/internals/testing.md
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/stages.sh

ENVIRONMENTS=(newest-python pypy windows lowest-dependencies)

if [ $# = 0 ]; then
    share=$(git rev-list --count HEAD) || skip "choosing a share by the commit, which needs git."
elif [[ $* =~ ^--share\ [1-9][0-9]{0,8}$ ]]; then
    share=$2
else
    echo "usage: $0 [--share NUMBER], with a number from 1" >&2
    exit 2
fi
share=${share:-1}
environment=${ENVIRONMENTS[share % ${#ENVIRONMENTS[@]}]}

rm -f build/last-run.tsv*
export TRIOETCD_TEST_PROGRESS=${TRIOETCD_TEST_PROGRESS:-$PWD/build/last-run.tsv}
work=$(mktemp -d)
background= # the process group of `other_environment`, while it runs
trap '[ -z "$background" ] || kill -- "-$background" 2>/dev/null || true; rm -rf "$work"' EXIT

describe_run() {
    echo "This run has share $share of the expensive cases, and the environment $environment."
    echo "  Environments left out:   $(printf '%s\n' "${ENVIRONMENTS[@]}" | grep -vx "$environment" | xargs)"
    echo "  To repeat the run:       ./scripts/slow-tests.sh --share $share"
    echo "  To repeat only its turn: ./scripts/test.sh -m expensive --share=$share"
    echo "  To run everything:       ./scripts/sweep.sh"
}

# It spends much of its time on downloads, so it runs concurrently with the slow tests, on one core.
other_environment() {
    TRIOETCD_TEST_PROGRESS+=.other
    case $environment in
    newest-python) PYTEST_XDIST_AUTO_NUM_WORKERS=0 on_python "${PYTHONS[-1]}" ./scripts/test.sh ;;
    pypy) pypy_tests -m "" ;;
    windows)
        windows_tests tests/platforms/{windows,portable}_tests.py -m ""
        check_types_on win32
        ;;
    lowest-dependencies) lowest_dependencies_tests -n 0 -m "not slow" ;;
    esac
    echo "The environment $environment passed after $SECONDS seconds."
}

describe_run
install_tools

# Job control gives the background job a process group, so that Ctrl-C can end all of its processes.
set -m
other_environment </dev/null >"$work/log" 2>&1 &
background=$!
set +m

failed=()
slow_tests --share="$share" || failed+=("the slow tests")

stage "Waiting for the environment $environment, whose output follows"
wait "$background" || failed+=("the environment $environment")
background=
cat "$work/log"

[ ${#failed[@]} -gt 0 ] || second_runs || failed+=("the second run of the tests that missed a deadline")
describe_run
if [ ${#failed[@]} -gt 0 ]; then
    printf 'Failed: %s\n' "${failed[@]}" >&2
    exit 1
fi
echo "The slow tests passed in $SECONDS seconds."
