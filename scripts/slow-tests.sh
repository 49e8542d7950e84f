#!/usr/bin/env bash
# Runs the slow tests as CI does, in the .venv that ./scripts/test.sh has made.
# This is the second half of `./scripts/test.sh --all`. It installs system packages on Debian.
#
#   ./scripts/slow-tests.sh               with the share of the scheduled cases that the commit chooses
#   ./scripts/slow-tests.sh --share 3     with another share
#   ./scripts/slow-tests.sh --sweeps ...  the same as ./scripts/sweep.sh ...
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/stages.sh

SHARES=48 # so many consecutive commits run every scheduled case

if [ "${1:-}" = --sweeps ]; then
    exec ./scripts/sweep.sh "${@:2}"
elif [ $# = 0 ]; then
    commits=$(git rev-list --count HEAD) || skip "choosing a share by the commit, which needs git."
    share=$((${commits:-0} % SHARES + 1))
elif [[ $* =~ ^--share\ [1-9][0-9]?$ ]] && [ "$2" -le $SHARES ]; then
    share=$2
else
    echo "usage: $0 [--share 1..$SHARES | --sweeps ...]" >&2
    exit 2
fi

work=$(mktemp -d)
background= # the process group of `other_environments`, while it runs
trap '[ -z "$background" ] || kill -- "-$background" 2>/dev/null || true; rm -rf "$work"' EXIT

name_share() {
    echo "This run has share $share of $SHARES of the scheduled cases."
    echo "  To repeat the run:        ./scripts/slow-tests.sh --share $share"
    echo "  To repeat only the share: ./scripts/test.sh -m scheduled --share=$share/$SHARES"
}

# These stages spend much of their time on downloads and on work that uses only one core, so they
# run concurrently with the slow tests. They use no workers, which would take the same ports as the
# workers of the slow tests (see tests/free_port.py).
other_environments() {
    [ -z "${TRIOETCD_TEST_PROGRESS:-}" ] || TRIOETCD_TEST_PROGRESS+=.other
    pypy_tests -m "not scheduled"
    PYTEST_XDIST_AUTO_NUM_WORKERS=0 on_python "${PYTHONS[-1]}" ./scripts/test.sh
    lowest_dependencies_tests -n 0 -m "not slow"
    windows_tests tests/platforms/{windows,portable}_tests.py -m "not scheduled"
    check_types_on win32
    echo "The other environments passed after $SECONDS seconds."
}

name_share
install_tools

# Job control gives the background job a process group, so that Ctrl-C can end all of its processes.
set -m
other_environments </dev/null >"$work/log" 2>&1 &
background=$!
set +m

failed=()
slow_tests --share="$share/$SHARES" || failed+=("the slow tests")

stage "Waiting for the other environments, whose output follows"
wait "$background" || failed+=("the other environments")
background=
cat "$work/log"

[ ${#failed[@]} -gt 0 ] || second_runs || failed+=("the second run of the tests that missed a deadline")
name_share
if [ ${#failed[@]} -gt 0 ]; then
    printf 'Failed: %s\n' "${failed[@]}" >&2
    exit 1
fi
echo "The slow tests passed in $SECONDS seconds."
