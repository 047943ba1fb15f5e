# Every tier but the long one, which the nightly workflow runs.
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
        with: { persist-credentials: false, fetch-depth: 0 }
      - uses: actions/setup-python@v7
        with: { python-version: "3.11", cache: pip, cache-dependency-path: constraints.txt }
      # Ubuntu 24.04 restricts user namespaces, which the tests of the virtual cluster need.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: make run ARGS="--seed 1"
      - run: .ci/prepare toolchain
      - run: make check cover
      - run: make test test-integration
  system-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: actions/setup-python@v7
        with: { python-version: "3.11" }
      - uses: mamba-org/setup-micromamba@v3
      - uses: ./.github/actions/system-tests
        with: { target: test-system }
  other-pythons:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with: { persist-credentials: false }
      - uses: actions/setup-python@v7
        with: { python-version: "3.11" }
      - uses: mamba-org/setup-micromamba@v3
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: PATH="$HOME/micromamba-bin:$PATH" .ci/newest-python
      - run: .ci/prepare python
      - run: PATH="$HOME/micromamba-bin:$PATH" .ci/conda-pythons
