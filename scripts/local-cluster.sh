#!/usr/bin/env bash
# Starts a trioetcd cluster of three members on this machine, for trying things out.
# Ctrl-C stops it; the data are kept for the next start.
#
#   ./scripts/local-cluster.sh           data are kept in .local-cluster/
#   ./scripts/local-cluster.sh --fresh   delete the data of earlier runs first
#   ./scripts/local-cluster.sh --tls     mutual TLS, with a generated CA
#   ./scripts/local-cluster.sh --replicas 2   and two read replicas
#   PYTHON=pypy3 ./scripts/local-cluster.sh   on PyPy, which scripts/pypy.sh installs if needed
#
# This part only prepares the environment, with what bash 3.2 and BSD tools have (macOS).
set -eu
cd "$(dirname "$0")/.."

PYTHON=${PYTHON:-python3}
VENV=.venv

case ${PYTHON##*/} in
pypy*)
    VENV=.venv-pypy
    PYTHON=python3 ./scripts/pypy.sh
    export PYPY_GC_NURSERY="${PYPY_GC_NURSERY:-64M}" # see docs/reference/platforms.md
    ;;
*)
    if [ ! -x $VENV/bin/trioetcd ]; then
        if [ ! -x $VENV/bin/python ]; then
            "$PYTHON" -c 'import sys; sys.exit(sys.version_info < (3, 11))' || {
                echo "trioetcd needs Python 3.11 or newer: set PYTHON, as in PYTHON=python3.13 $0" >&2
                exit 1
            }
            "$PYTHON" -m venv $VENV
        fi
        echo "installing trioetcd in $VENV ..."
        $VENV/bin/python -m pip install -q --upgrade pip
        $VENV/bin/python -m pip install -q -e .
    fi
    ;;
esac

exec $VENV/bin/python scripts/local_cluster.py ${1+"$@"}
