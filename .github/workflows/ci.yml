# This workflow is checked with actionlint, but has never run on GitHub; see docs/internals/releasing.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # The tests compare with this Debian release's etcd, and create network namespaces and mounts.
    container:
      image: debian:bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - name: Install what a developer's machine has
        run: |
          apt-get update
          apt-get install -y ca-certificates curl git python3 python3-dev python3-venv
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests take earlier releases from the history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # Consecutive runs take consecutive shares, however many commits lie between them.
      - run: .ci/run --share "$GITHUB_RUN_NUMBER"
