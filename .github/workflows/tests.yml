# The checks that need only Python. The nightly workflow runs the long tier.
name: tests
on:
  push: { branches: ["**"] }
  pull_request:
permissions:
  contents: read
concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: true
jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: actions/setup-python@v7
        with: { python-version: "3.11", cache: pip, cache-dependency-path: constraints.txt }
      # Ubuntu 24.04 restricts user namespaces, which the tests of the virtual cluster need.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: make run ARGS="--seed 1"
      - run: .ci/prepare toolchain
      - run: make check cover
      - run: make test
  newest-python:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: PATH="$HOME/micromamba-bin:$PATH" .ci/newest-python
