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
          apt-get install -y ca-certificates curl git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests take earlier releases from the history
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install both Pythons from conda-forge, because Debian's is too old
        shell: bash
        run: |
          for release in 3.14 3.15; do
            python=$(./scripts/cpython.sh "$release")
            ln -s "$python" "/usr/local/bin/python$release"
            ln -sf "$python" /usr/local/bin/python3
          done
      # Consecutive runs take consecutive shares, however many commits lie between them.
      - run: .ci/run --share "$GITHUB_RUN_NUMBER"
