#!/usr/bin/env bash
# Starts a trioetcd cluster of three members on this machine, for trying things out.
# Ctrl-C stops it; the data are kept for the next start.
#
#   ./scripts/local-cluster.sh           data are kept in .local-cluster/
#   ./scripts/local-cluster.sh --fresh   delete the data of earlier runs first, and move their backup aside
#   ./scripts/local-cluster.sh --tls     mutual TLS, with a generated CA
#   ./scripts/local-cluster.sh --replicas 2   and two read replicas
#
# This part only prepares the environment, with what bash 3.2 and BSD tools have (macOS).
set -eu
cd "$(dirname "$0")/.."
source scripts/environment.sh

# The command also fails if an update of the clone has brought a new dependency.
if needs_repair || ! .venv/bin/trioetcd serve --version >/dev/null 2>&1; then
    begin_installation
    echo "installing trioetcd in .venv ..."
    # With the tests' versions, test.sh replaces no package under the running cluster.
    .venv/bin/python -m pip install -q --disable-pip-version-check ${reinstall:+--ignore-installed} \
        -c scripts/requirements.txt -e .
    end_installation
fi

exec .venv/bin/python scripts/local_cluster.py ${1+"$@"}
