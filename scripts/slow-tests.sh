#!/usr/bin/env bash
# Runs what CI runs after ./scripts/test.sh: the quick tests on the other Python, and the slow tests.
# This is the second half of `./scripts/test.sh --all`. It installs system packages on Debian.
#
#   ./scripts/slow-tests.sh             with the number of commits as the number of the share
#   ./scripts/slow-tests.sh --share 3   with another share; see docs/internals/testing.md
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/stages.sh

choose_turn "$@"

rm -f build/last-run.tsv*
export TRIOETCD_TEST_PROGRESS=${TRIOETCD_TEST_PROGRESS:-$PWD/build/last-run.tsv}
work=$(mktemp -d)
background= # the process group of `other_environment`, while it runs
trap '[ -z "$background" ] || kill -- "-$background" 2>/dev/null || true; rm -rf "$work"' EXIT

describe_run() {
    echo "This run has share $share of the expensive cases, on Python $release, and the environment $environment."
    echo "  Environments left out:   $(printf '%s\n' "${ENVIRONMENTS[@]}" | grep -vx "$environment" | xargs)"
    echo "  To repeat the run:       ./scripts/slow-tests.sh --share $share"
    echo "  To repeat only its turn: $venv/bin/pytest -m expensive --share=$share"
    echo "  To run everything:       ./scripts/sweep.sh"
}

# It spends much of its time on downloads, so it runs concurrently with the slow tests, on one core.
other_environment() {
    TRIOETCD_TEST_PROGRESS+=.other
    case $environment in
    windows)
        windows_tests tests/platforms/{windows,portable}_tests.py -m ""
        check_types_on win32
        ;;
    lowest-dependencies) lowest_dependencies_tests -n 0 -m "not slow" ;;
    esac
    echo "The environment $environment passed after $SECONDS seconds."
}

use_python "$release"
describe_run

failed=()
for other in "${PYTHONS[@]}"; do
    is_release .venv/bin/python "$other" || TRIOETCD_TEST_PROGRESS='' on_python "$other" ./scripts/test.sh ||
        failed+=("the quick tests on Python $other")
done

install_tools

# Job control gives the background job a process group, so that Ctrl-C can end all of its processes.
set -m
other_environment </dev/null >"$work/log" 2>&1 &
background=$!
set +m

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
