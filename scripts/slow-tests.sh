#!/usr/bin/env bash
# Runs everything that ./scripts/test.sh leaves out, in the .venv which that script has made.
# This is the second half of `./scripts/test.sh --all`. It installs system packages on Debian.
#
# What the machine cannot provide is skipped with a message. If CI is set, that is a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
unset PYTHONDONTWRITEBYTECODE

# Each program that the slow tests need, and the Debian package that has it.
PROGRAMS=(etcd:etcd-server etcdctl:etcd-client h2load:nghttp2-client chromium:chromium
    openssl:openssl curl:curl git:git ip:iproute2 systemd-analyze:systemd
    mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs mkfs.btrfs:btrfs-progs
    make:build-essential) # the last one compiles LMDB for PyPy
ON_PYPY=(tests/cli/serve/test_whole_life.py tests/testing/test_nodes.py tests/client/test_kv.py
    tests/server/{test_collector,node/test_embedded_node}.py tests/server/api/pipeline/test_gogo_decoding.py
    tests/actors/backend/test_{actor,cursors,slow_snapshots}.py tests/actors/mvcc/test_store.py
    tests/actors/raft/test_{raft,thesis}.py tests/actors/wal/test_{disk,log}.py
    tests/wire/pb/test_lenient_parser.py tests/wire/tls/test_engine.py)
ONLY_REALTIME_FAILED=75 # pytest's exit status; see tests/selection.py

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

skip() {
    echo "Skipped: $1" >&2
    [ -z "${CI:-}" ]
}

install_system_packages() {
    local entry packages=()
    for entry in "${PROGRAMS[@]}"; do
        PATH=/usr/bin:/usr/sbin:/bin:/sbin command -v "${entry%:*}" >/dev/null || packages+=("${entry#*:}")
    done
    [ ${#packages[@]} -gt 0 ] || return 0
    echo "== The slow tests need these system packages: ${packages[*]}"
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
    else
        skip "installing them, which needs root and apt-get. The tests that use them will be skipped."
    fi
}

# Installing Debian's package would start a Prometheus server, so promtool is only unpacked.
unpack_promtool() {
    PATH=.venv/bin:$PATH command -v promtool >/dev/null ||
        { (cd "$work" && apt-get download -qq prometheus && dpkg -x prometheus_*.deb prometheus) &&
            cp "$work/prometheus/usr/bin/promtool" .venv/bin/; }
}

# A real S3 server for the tests of the backup. Debian has no package of it.
install_minio() {
    PATH=.venv/bin:$PATH command -v minio >/dev/null ||
        { micromamba create -q -y -p "$work/minio" -c conda-forge minio-server &&
            cp "$work/minio/bin/minio" .venv/bin/; }
}

# Runs pytest in the environment $1. Real-time tests can fail because other tests keep the machine
# busy. If no other test has failed, they run once more, alone.
run_tests() {
    local pytest=("$1/bin/python" -m pytest -q -o "cache_dir=$work/$1" "${@:2}") status=0
    "${pytest[@]}" --report-realtime-failures || status=$?
    [ $status = $ONLY_REALTIME_FAILED ] || return $status
    echo "== The real-time tests that failed, once more"
    "${pytest[@]}" -n 0 --last-failed
}

install_system_packages
unpack_promtool || skip "promtool, which is not in PATH and could not be taken from Debian's packages."
install_minio || skip "minio, which is not in PATH and could not be installed with micromamba."
# Some tests run members as a user who may not write bytecode.
.venv/bin/python -m compileall -q trioetcd actors wire

echo "== Slow tests"
# More workers than cores, because real-time tests wait for half of their time.
run_tests .venv -m slow -n $(($(nproc) + 2)) --maxprocesses 7

echo "== Types on macOS and Windows"
printf '%s\n' darwin win32 | xargs -P 2 -I {} .venv/bin/mypy --platform {} --cache-dir .mypy_cache/{}

echo "== The lowest versions of the dependencies"
./scripts/versions.sh lowest short

echo "== Python 3.14"
if ./scripts/cpython.sh 3.14; then
    ./scripts/versions.sh 3.14 library
else
    skip "Python 3.14, which could not be installed."
fi

echo "== PyPy"
if ./scripts/pypy.sh; then
    run_tests .venv-pypy -m "" -n 2 "${ON_PYPY[@]}"
else
    skip "PyPy, which could not be installed."
fi
echo "The slow tests passed in $SECONDS seconds."
