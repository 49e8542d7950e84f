#!/usr/bin/env bash
# Tests the deployment files on real systemd, Podman and Kubernetes. It needs root, and takes the
# names of stages as arguments; see --help. In a fresh clone, it first installs what it needs.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/stages.sh

[ -x .venv/bin/pytest ] || ./scripts/test.sh tests/machines
PROGRAMS=("${FOR_MACHINES[@]}")
CI='' install_system_packages # if it cannot, the command names what is missing
exec .venv/bin/python -m tests.machines "$@"
