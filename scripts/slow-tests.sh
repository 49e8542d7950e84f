#!/usr/bin/env bash
# Runs everything that ./scripts/test.sh leaves out, in the .venv which that script has made.
# This is the second half of `./scripts/test.sh --all`. It installs system packages on Debian.
#
#   ./scripts/slow-tests.sh            what CI runs: a few cases of each sweep
#   ./scripts/slow-tests.sh --sweeps   what the scheduled workflow runs: all cases, and the soak scripts
#
# What the machine cannot provide is skipped with a message. If CI is set, that is a failure.
set -euo pipefail
cd "$(dirname "$0")/.."
unset PYTHONDONTWRITEBYTECODE

# Each program that the slow tests need, and the Debian package that has it.
PROGRAMS=(etcd:etcd-server etcdctl:etcd-client h2load:nghttp2-client chromium:chromium
    openssl:openssl curl:curl git:git ip:iproute2 systemd-analyze:systemd
    mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs mkfs.btrfs:btrfs-progs pgrep:procps buildah:buildah
    haproxy:haproxy make:build-essential) # the last one compiles LMDB for PyPy
# The same for programs that Debian lacks, with their packages in conda-forge.
FROM_CONDA_FORGE=(minio:minio-server helm:kubernetes-helm=4 kube-apiserver:kubernetes-server=1.34
    kube-controller-manager:kubernetes-server=1.34 actionlint:actionlint traefik:traefik)
# Whole members, and what depends on PyPy's garbage collector or on its builds of the libraries.
ON_PYPY=(tests/cli/serve/test_whole_life.py tests/testing/test_nodes.py tests/client/test_kv.py
    tests/server/test_collector.py tests/server/api/pipeline/test_gogo_decoding.py
    tests/actors/backend/test_{actor,cursors,slow_snapshots}.py tests/actors/wal/test_disk.py
    tests/wire/pb/test_lenient_parser.py tests/wire/tls/test_engine.py)
SCHEDULED_ON_PYPY=(tests/server/node/test_embedded_node.py tests/actors/mvcc/test_store.py
    tests/actors/raft/test_{raft,thesis}.py tests/actors/wal/test_log.py)
TORCH=torch==2.13.0 # for tests/interop/torchrun; too large for scripts/requirements.txt
ONLY_REALTIME_FAILED=75 # pytest's exit status; see tests/selection.py
SOAK_SECONDS=900        # after which a soak script has failed
# A brief run of each script in scripts/soak.
SOAK=(
    "auto_reclaim --megabytes 8 --quotas 4"
    "backup --seconds 20"
    "bit_flips --rounds 3"
    "certificates --count 20"
    "client_faults --server trioetcd --cuts 100"
    "client_suites aetcd"
    "disk_damage --faults 2 --sample 50"
    "join_pauses"
    "leases --seconds 40 --leases 5000 --connections 50"
    "mixed_cluster"
    "move_pauses --kind etcd-3.5.1 --rounds 1"
    "replica_costs further"
    "simulate_raft --seeds 100"
    "stutter .venv/bin/python -m pytest -q tests/wire/tls"
)

# Which tests run on this Python, on PyPy and with other versions, and where types are checked.
case $* in
"")
    SLOW="slow and not scheduled" PYPY="not scheduled" VERSIONS="not slow" PLATFORMS=(win32)
    SOAK=()
    ;;
--sweeps)
    SLOW=slow PYPY="" VERSIONS="not realtime" PLATFORMS=(darwin win32)
    ON_PYPY+=("${SCHEDULED_ON_PYPY[@]}")
    ;;
*)
    echo "usage: $0 [--sweeps]" >&2
    exit 2
    ;;
esac

work=$(mktemp -d)
touch "$work/reruns"
background= # the process group of `other_environments`, while it runs
trap '[ -z "$background" ] || kill -- "-$background" 2>/dev/null || true; rm -rf "$work"' EXIT

skip() {
    echo "Skipped: $1" >&2
    [ -z "${CI:-}" ]
}

install_system_packages() {
    local entry packages=()
    for entry in "${PROGRAMS[@]}"; do
        PATH=/usr/bin:/usr/sbin:/bin:/sbin command -v "${entry%:*}" >/dev/null || packages+=("${entry#*:}")
    done
    # The stand-in for the image's base has Debian's Python.
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    [ ${#packages[@]} -gt 0 ] || return 0
    echo "== The slow tests need these system packages: ${packages[*]}"
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
    else
        skip "installing them, which needs root and apt-get. The tests that use them will be skipped."
    fi
}

# Takes the program at path $2 from Debian's package $1, whose installation would start a server.
unpack() {
    PATH=.venv/bin:$PATH command -v "${2##*/}" >/dev/null ||
        { (cd "$work" && apt-get download -qq "$1" && dpkg -x "$1"_*.deb "$1") && cp "$work/$1/$2" .venv/bin/; } ||
        skip "${2##*/}, which is not in PATH and could not be taken from Debian's packages."
}

# Each of these programs is a single file, which needs none of its package's dependencies.
install_from_conda_forge() {
    local entry files=() packages=()
    for entry in "${FROM_CONDA_FORGE[@]}"; do
        PATH=.venv/bin:$PATH command -v "${entry%:*}" >/dev/null && continue
        files+=("$work/conda/bin/${entry%:*}")
        packages+=("${entry#*:}")
    done
    [ ${#packages[@]} -gt 0 ] || return 0
    echo "== The slow tests need these packages from conda-forge: ${packages[*]}"
    micromamba create -q -y --no-deps -p "$work/conda" -c conda-forge "${packages[@]}" &&
        cp "${files[@]}" .venv/bin/
}

# Runs pytest in the environment $1.
run_pytest() {
    "$1/bin/python" -m pytest -q -o "cache_dir=$work/$1" "${@:2}"
}

slow_tests() {
    run_pytest .venv -m "$SLOW" --slowest-files 40 "$@"
}

pypy_tests() {
    run_pytest .venv-pypy -m "$PYPY" "${ON_PYPY[@]}" "$@"
}

# Real-time tests can fail because other tests keep the machine busy. If no other test of the
# function $1 has failed, the function is noted for a second run at the end.
first_run() {
    local status=0
    "$@" --report-realtime-failures || status=$?
    [ $status = $ONLY_REALTIME_FAILED ] || return $status
    echo "$1" >>"$work/reruns"
}

stage() {
    echo "== $1 (started after $SECONDS seconds)"
}

exit_if_failed() {
    [ ${#failed[@]} -gt 0 ] || return 0
    printf 'Failed: %s\n' "${failed[@]}" >&2
    exit 1
}

# These stages spend much of their time on downloads and on work that uses only one core, so they
# run concurrently with the slow tests. They use no workers, which would take the same ports as the
# workers of the slow tests (see tests/free_port.py).
other_environments() {
    local platform
    [ -z "${TRIOETCD_TEST_PROGRESS:-}" ] || TRIOETCD_TEST_PROGRESS+=.other
    stage "PyPy"
    if ./scripts/pypy.sh; then
        first_run pypy_tests
    else
        skip "PyPy, which could not be installed."
    fi

    stage "Python 3.14"
    if ./scripts/cpython.sh 3.14; then
        ./scripts/versions.sh 3.14 library -n 0 -m "$VERSIONS"
    else
        skip "Python 3.14, which could not be installed."
    fi

    stage "The lowest versions of the dependencies"
    ./scripts/versions.sh lowest short -n 0 -m "$VERSIONS"

    for platform in "${PLATFORMS[@]}"; do
        stage "Types on $platform"
        .venv/bin/mypy --platform "$platform" --cache-dir ".mypy_cache/$platform"
    done
    echo "The other environments passed after $SECONDS seconds."
}

install_system_packages
unpack prometheus usr/bin/promtool
unpack nginx usr/sbin/nginx
install_from_conda_forge || skip "those packages, which could not be installed with micromamba."
# Unlike uv, pip follows the machine's pip configuration, which may offer the smaller CPU build.
.venv/bin/pip install -q --disable-pip-version-check --no-compile "$TORCH" ||
    skip "$TORCH, which could not be installed."
.venv/bin/uv pip install -q --python .venv -r tests/fuzz/requirements.txt ||
    skip "atheris, which could not be installed. It has no wheel for some platforms and Pythons."
# Some tests run members as a user who may not write bytecode.
.venv/bin/python -m compileall -q trioetcd actors wire

# Job control gives the background job a process group, so that Ctrl-C can end all of its processes.
set -m
other_environments </dev/null >"$work/log" 2>&1 &
background=$!
set +m

failed=()
stage "Slow tests"
# One worker more than there are cores, because real-time tests wait for half of their time.
first_run slow_tests -n $(($(nproc) + 1)) --maxprocesses 7 || failed+=("the slow tests")

stage "Waiting for the other environments, whose output follows"
wait "$background" || failed+=("the other environments")
background=
cat "$work/log"
exit_if_failed

for tests in $(<"$work/reruns"); do
    stage "The real-time tests that failed, once more"
    "$tests" --last-failed
done

for run in "${SOAK[@]}"; do
    stage "Soak: $run"
    # shellcheck disable=SC2086 # a script's name and its arguments
    timeout $SOAK_SECONDS .venv/bin/python -m scripts.soak.$run || failed+=("soak: $run")
done
exit_if_failed
echo "The slow tests passed in $SECONDS seconds."
