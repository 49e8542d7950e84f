#!/usr/bin/env bash
# Runs the tests with other versions than those in scripts/requirements.txt.
#
#   ./scripts/versions.sh lowest                    the lowest allowed version of each dependency, and of Python
#   ./scripts/versions.sh newest                    the newest version of each, even beyond its bound
#   ./scripts/versions.sh 3.15                      Python 3.15, with the newest allowed versions
#   ./scripts/versions.sh lowest tests/actors/mvcc  some tests only
#   ./scripts/versions.sh lowest short              the clients, and what leans on dependencies most, as in CI
#   ./scripts/versions.sh 3.15 library              the clients and embedding, as in the sweep
#
# By default the expensive cases are left out, and so are tests that need the tools in .venv.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/environment.sh
source scripts/retries.sh

[ $# -gt 0 ] || {
    sed -n '2,11s/^# \{0,1\}//p' "$0"
    exit 2
}
which=$1
shift
SHORT=(tests/server/api/gateway tests/actors/auth tests/actors/backend tests/server/config tests/server/discovery
    tests/wire/tls/test_{engine,endpoint,settings}.py tests/wire/certificates/test_verification.py
    tests/actors/backup/test_s3.py tests/server/api/observe/test_tracing.py
    tests/wire/test_websocket.py tests/wire/grpc/server/test_connection.py)
LIBRARY=(tests/client tests/compat tests/blocking/test_{client,handles,programs}.py tests/testing/test_{asyncio_programs,nodes}.py
    tests/server/{node,startup}/test_embedded_*.py --ignore=tests/client/transport --ignore=tests/client/test_other_clients.py
    --ignore=tests/client/recipes/queue/exploration --ignore-glob='*/test_planted.py' # they need only one Python
    -m "not realtime")
[ "${1:-}" != library ] || set -- "${LIBRARY[@]}" "${@:2}"
[ "${1:-}" != short ] || set -- "${SHORT[@]}" "${LIBRARY[@]}" "${@:2}"
[ $# -gt 0 ] || set -- tests --ignore=tests/interop --ignore=tests/perf --ignore=tests/system \
    --ignore=tests/promises/test_releases.py \
    --ignore=tests/sim --ignore=tests/cli/tools/ui --ignore=tests/architecture --ignore=tests/examples \
    --ignore=tests/fuzz --ignore=tests/typecheck --ignore=tests/deploy --ignore=tests/docs/test_{operate,pages}.py \
    --ignore-glob='tests/promises/test_old_*' -m "not expensive"

if [ "$which" = lowest ]; then
    PYTHON=${PYTHON:-$(./scripts/cpython.sh "${PYTHONS[0]}")}
    resolution=lowest-direct
elif [ "$which" = newest ]; then
    PYTHON=${PYTHON:-.venv/bin/python}
    resolution=highest
else
    PYTHON=$(./scripts/cpython.sh "$which")
    resolution=highest
fi
TOOLS=(pytest pytest-trio pytest-timeout pytest-xdist pytest-asyncio hypothesis anyio packaging grpcio
    aetcd uvloop fastapi uvicorn freezegun time-machine django gevent eventlet APScheduler
    pyfakefs flask google-crc32c)
# Tests run these two as programs. Another release of ruff might format the generated files differently.
mapfile -t -O ${#TOOLS[@]} TOOLS < <(grep -E '^(ruff|uv)==' scripts/requirements.txt)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
uv=.venv/bin/uv
python=$work/venv/bin/python
[ -x $uv ] || {
    echo "$uv is missing: run ./scripts/test.sh first" >&2
    exit 1
}
"$PYTHON" -m venv --without-pip "$work/venv"
# The package works with these libraries without depending on them, so their bounds are tested too.
grep -oE '"(boto3|opentelemetry-[a-z-]+|pydantic|pydantic-settings)>=[^"]+' pyproject.toml | tr -d '"' >"$work/optional.in"
needs=pyproject.toml
if [ "$which" = newest ]; then
    needs=$work/needs.in
    sed -nE '/^dependencies = /,/^]/s/^ *"([^";]+)",.*/\1/p' pyproject.toml >"$needs"
    sed -i -E 's/,<[0-9.]+//' "$needs" "$work/optional.in"
fi
$uv pip compile -q --python "$python" --resolution $resolution --no-header --no-annotate \
    --no-emit-index-url --no-emit-find-links "$needs" "$work/optional.in" --output-file "$work/versions"
$uv pip install -q --python "$python" -r "$work/versions" -c "$work/versions" \
    hatchling editables "${TOOLS[@]}"
$uv pip install -q --python "$python" --no-deps --no-build-isolation -e .
grep -v '^#' "$work/versions" | tr '\n' ' '
echo
first_run versions "$python" -m "" -n 2 "$@"
second_runs
