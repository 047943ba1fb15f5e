# The project's own night. docs/nightly.md has one to copy.
name: nightly
on:
  schedule: [{ cron: "17 2 * * *" }]
  workflow_dispatch:
permissions:
  contents: write # new failures are committed
jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./
  long-tests:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    permissions: { contents: read }
    strategy:
      fail-fast: false
      matrix: { part: [1/3, 2/3, 3/3] }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with: { python-version: "3.11" }
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0 # some tests give up root
          sudo apt-get update
          sudo apt-get install -y etcd-server fuse3 haproxy postgresql rabbitmq-server redis-server zookeeper
          PATH="$HOME/micromamba-bin:$PATH" .ci/prepare servers consul
          .venv/bin/splitbrain images build
      - run: sudo env "PATH=$PATH" CI=true make test-long PART=${{ matrix.part }} # the tests of real clusters need root
