# This workflow is checked with actionlint, but has never run on GitHub; see docs/internals/releasing.md.
name: Clients on macOS and Windows

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  clients:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install ".[s3,tracing]" pytest pytest-trio
      # The checkout's links and its conftest.py do not work on Windows, so the tests run outside.
      - run: cp tests/platforms/portable_tests.py "$RUNNER_TEMP"
      - run: python -m pytest -o trio_mode=true portable_tests.py
        working-directory: ${{ runner.temp }}
