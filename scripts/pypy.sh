#!/usr/bin/env bash
# Makes .venv-pypy: PyPy with what trioetcd and its tests need.
#
#   ./scripts/pypy.sh
#   .venv-pypy/bin/trioetcd serve
#
# Takes the machine's pypy3 if it implements Python 3.11.  Else, on Debian, Debian 13's is unpacked
# in .venv-pypy, together with the C library that it needs.  LMDB is compiled, which takes a minute.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh

VENV=.venv-pypy
LOCK=scripts/requirements.txt
TOOLS=(pytest pytest-trio pytest-timeout pytest-xdist 'hypothesis<6.156') # newer: not on 7.3.19
PACKAGES=(pypy3 pypy3-lib pypy3-dev libc6 libbz2-1.0 libexpat1 libffi8 libgcc-s1 libgdbm6t64
    liblzma5 libncursesw6 libsqlite3-0 libssl3t64 libtinfo6 zlib1g)

is_suitable() {
    "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11) or not hasattr(sys, "pypy_version_info"))' \
        2>/dev/null
}

# Debian 13's PyPy in the folder $1; its packages come from the mirror that the machine uses.
unpack_debian() {
    local home=$1
    ./scripts/debian.sh "$home" "$(dpkg --print-architecture)" "${PACKAGES[@]}"
    rm "$home/usr/bin/pypy3"
    cat >"$home/usr/bin/pypy3" <<LAUNCHER
#!/bin/sh
exec "$(echo "$home"/usr/lib/*/ld-linux-*.so.*)" --argv0 "\$0" \\
    --library-path "$(echo "$home"/usr/lib/*-linux-gnu*)" "$home/usr/bin/pypy3.11" "\$@"
LAUNCHER
    chmod +x "$home/usr/bin/pypy3"
}

if ! is_suitable $VENV/bin/python; then
    rm -rf $VENV
    pypy=$(command -v pypy3) && is_suitable "$pypy" || {
        pypy=$PWD/$VENV/debian/usr/bin/pypy3
        unpack_debian "$PWD/$VENV/debian"
    }
    "$pypy" -m venv --without-pip $VENV
fi

if ! cat pyproject.toml $LOCK | cmp -s - $VENV/.made-from; then
    provide_venv
    .venv/bin/python -m pip install -q "$(grep '^uv==' $LOCK)"
    # The same versions as on CPython, where PyPy has them.
    .venv/bin/uv pip install -q --python $VENV/bin/python -e . "${TOOLS[@]}" \
        -c <(grep -vE '^(bcrypt|cryptography|hypothesis|pyopenssl)==' $LOCK)
    cat pyproject.toml $LOCK >$VENV/.made-from
fi
