# shellcheck shell=bash
# The stages that the scripts for the slow tests share. Most need an empty folder in $work.
#
# What the machine cannot provide is skipped with a message. If CI is set, that is a failure.
source scripts/environment.sh
source scripts/retries.sh
unset PYTHONDONTWRITEBYTECODE

# Each program that the slow tests need, and the Debian package that has it.
PROGRAMS=(etcd:etcd-server etcdctl:etcd-client h2load:nghttp2-client chromium:chromium
    openssl:openssl curl:curl jq:jq git:git ip:iproute2 systemd-analyze:systemd
    mkfs.ext4:e2fsprogs mkfs.xfs:xfsprogs mkfs.btrfs:btrfs-progs pgrep:procps buildah:buildah
    haproxy:haproxy cc:build-essential)
FOR_MACHINES=(debootstrap:debootstrap git:git ip:iproute2 pgrep:procps) # tests/machines needs these
# The same for programs that Debian lacks, with their packages in conda-forge.
FROM_CONDA_FORGE=(minio:minio-server helm:kubernetes-helm=4 kube-apiserver:kubernetes-server=1.34
    kube-controller-manager:kubernetes-server=1.34 actionlint:actionlint traefik:traefik)
NEWEST_PYTHON=${PYTHONS[${#PYTHONS[@]} - 1]}
FUZZ_PYTHON=3.14 # atheris has no build for a later one
ENVIRONMENTS=(windows lowest-dependencies) # which take turns in CI
TORCH=torch==2.16.0 # for tests/interop/torchrun; too large for scripts/requirements.txt

stage() {
    echo "== $1 (started after $SECONDS seconds)"
}

skip() {
    echo "Skipped: $1" >&2
    [ -z "${CI:-}" ]
}

# Sets $share, $release and $environment from the arguments of scripts/slow-tests.sh.
# Consecutive shares alternate between the Pythons, and go through all pairs of a Python and an environment.
# shellcheck disable=SC2034 # the caller uses them
choose_turn() {
    if [ $# = 0 ]; then
        share=$(git rev-list --count HEAD) || skip "choosing a share by the commit, which needs git."
    elif [[ $* =~ ^--share\ [1-9][0-9]{0,8}$ ]]; then
        share=$2
    else
        echo "usage: $0 [--share NUMBER], with a number from 1" >&2
        exit 2
    fi
    share=${share:-1}
    release=${PYTHONS[share % ${#PYTHONS[@]}]}
    environment=${ENVIRONMENTS[share / ${#PYTHONS[@]} % ${#ENVIRONMENTS[@]}]}
}

# Sets $venv to an environment with release $1 of CPython, for the tools and the tests below.
use_python() {
    venv=$(./scripts/venv.sh "$1") && return
    venv=.venv
    skip "Python $1, which could not be installed. The tests run in .venv instead."
}

install_system_packages() {
    local entry packages=()
    for entry in "${PROGRAMS[@]}"; do
        PATH=/usr/bin:/usr/sbin:/bin:/sbin command -v "${entry%:*}" >/dev/null || packages+=("${entry#*:}")
    done
    # Patroni runs as another user, on Debian's Python.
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
    PATH=$venv/bin:$PATH command -v "${2##*/}" >/dev/null ||
        { (cd "$work" && apt-get download -qq "$1" && dpkg -x "$1"_*.deb "$1") && cp "$work/$1/$2" "$venv/bin/"; } ||
        skip "${2##*/}, which is not in PATH and could not be taken from Debian's packages."
}

# Each of these programs is a single file, which needs none of its package's dependencies.
install_from_conda_forge() {
    local entry files=() packages=()
    for entry in "${FROM_CONDA_FORGE[@]}"; do
        PATH=$venv/bin:$PATH command -v "${entry%:*}" >/dev/null && continue
        files+=("$work/conda/bin/${entry%:*}")
        packages+=("${entry#*:}")
    done
    [ ${#packages[@]} -gt 0 ] || return 0
    echo "== The slow tests need these packages from conda-forge: ${packages[*]}"
    micromamba create -q -y --no-deps -p "$work/conda" -c conda-forge "${packages[@]}" &&
        cp "${files[@]}" "$venv/bin/"
}

# The tests in tests/fuzz start the fuzzer with this Python, whichever Python runs the tests.
install_fuzzer() {
    local folder
    folder=$(./scripts/venv.sh $FUZZ_PYTHON) &&
        .venv/bin/uv pip install -q --python "$folder" -r tests/fuzz/requirements.txt &&
        export TRIOETCD_FUZZ_PYTHON=$PWD/$folder/bin/python
}

install_tools() {
    install_system_packages
    unpack prometheus usr/bin/promtool
    unpack prometheus usr/bin/prometheus
    unpack nginx usr/sbin/nginx
    install_from_conda_forge || skip "those packages, which could not be installed with micromamba."
    # Unlike uv, pip follows the machine's pip configuration, which may offer the smaller CPU build.
    "$venv/bin/python" -m pip install -q --disable-pip-version-check --no-compile "$TORCH" ||
        skip "$TORCH, which could not be installed."
    install_fuzzer || skip "atheris, which could not be installed. It has no wheel for some platforms."
    # Some tests run members as a user who may not write bytecode.
    "$venv/bin/python" -m compileall -q trioetcd actors wire
}

# The arguments of the next four functions are for pytest.
slow_tests() {
    stage "Slow tests in $venv"
    # One worker more than there are cores, because real-time tests wait for half of their time.
    first_run slow "$venv/bin/python" -m slow --slowest-files 40 -n $(($(nproc) + 1)) --maxprocesses 7 "$@"
}

newest_dependencies_tests() {
    stage "The clients on Python $NEWEST_PYTHON, with the newest allowed dependencies"
    ./scripts/versions.sh "$NEWEST_PYTHON" library "$@"
}

lowest_dependencies_tests() {
    stage "The lowest versions of the dependencies"
    ./scripts/versions.sh lowest short "$@"
}

windows_tests() {
    stage "Windows' Python under Wine"
    if ./scripts/windows.sh; then
        first_run windows ./scripts/windows.sh "$@"
    else
        skip "Wine, which could not be installed."
    fi
}

arm_tests() {
    stage "ARM under QEMU"
    ./scripts/arm.sh && first_run arm "$venv/bin/python" -m "" tests/platforms/arm_tests.py
}

# Runs a command in a fresh copy of the working tree, with release $1 of CPython.
on_python() {
    stage "Python $1: ${*:2}"
    if ./scripts/cpython.sh "$1"; then
        ./scripts/on-python.sh "$@"
    else
        skip "Python $1, which could not be installed."
    fi
}

check_types_on() {
    stage "Types on $1"
    .venv/bin/mypy --platform "$1" --cache-dir ".mypy_cache/$1"
}
