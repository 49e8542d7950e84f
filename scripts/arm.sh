#!/usr/bin/env bash
# Runs conda-forge's CPython for 64-bit ARM under QEMU, with this checkout's trioetcd.
#
#   ./scripts/arm.sh                                      only installs, in .venv-python/arm
#   ./scripts/arm.sh -m trioetcd serve                    the arguments are Python's
#   PAGE_BYTES=65536 ./scripts/arm.sh -m trioetcd serve   as on a kernel with larger pages
#
# It needs Debian, micromamba and the .venv of ./scripts/test.sh, but not root.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
home=$root/.venv-python/arm

RELEASE=3.15
LOCK=$root/scripts/requirements.txt
PACKAGES=(tcc libc6 libgcc-s1 libstdc++6)

qemu=("$home/qemu/usr/bin/qemu-aarch64" -cpu neoverse-n1 -L "$home")

install() {
    rm -rf "$home"
    "$root/scripts/debian.sh" "$home/qemu" "$(dpkg --print-architecture)" qemu-user
    "$root/scripts/debian.sh" "$home" arm64 "${PACKAGES[@]}"
    ln -s usr/lib "$home/lib"
    micromamba create -q -y --no-pyc -p "$home/python" --platform linux-aarch64 -c conda-forge "python=$RELEASE"
    "$root/.venv/bin/uv" pip install -q --python "$root/.venv" --target "$home/packages" \
        --python-platform aarch64-manylinux_2_36 --python-version $RELEASE --only-binary :all: \
        -r "$root/pyproject.toml" -c <(cat "$LOCK")
    # LMDB asks sysconf for the page size. QEMU's own option for it, -p, crashes LMDB.
    "${qemu[@]}" "$home/usr/bin/tcc" -shared -nostdlib -o "$home/usr/lib/page_bytes.so" - <<C
enum { _SC_PAGESIZE = 30 };
char *getenv(const char *);
long atol(const char *), __sysconf(int);
long sysconf(int name) { return name == _SC_PAGESIZE ? atol(getenv("PAGE_BYTES")) : __sysconf(name); }
C
}

inputs() {
    cat "$0" "$LOCK" "$root/pyproject.toml"
}

if ! inputs | cmp -s - "$home/made-from"; then
    install >&2
    inputs >"$home/made-from"
fi

[ -z "${PAGE_BYTES:-}" ] || qemu+=(-E LD_PRELOAD=page_bytes.so)
export PYTHONPATH=$root:$home/packages
unset PYTHONDONTWRITEBYTECODE
# The installation includes the server's bytecode: under QEMU, no test would wait for its compilation.
[ $# -gt 0 ] || set -- -c 'import trioetcd.cli.serve.main'
exec "${qemu[@]}" "$home/python/bin/python$RELEASE" "$@"
