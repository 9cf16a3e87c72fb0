name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/run
          # All stages of a release, in groups that share a build.
          - cargo xtask release repetitions extras
          - cargo xtask release table chaos browsers providers table-seeds
          - cargo xtask release oldest newest mariadb
          - cargo xtask release rollback programs simulation
          - cargo xtask release builds recipes package advisories
          - cargo xtask release oldest-rust arm
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # Debian 12 has the oldest supported PostgreSQL and MariaDB, which the tests install as root.
    container:
      image: rust:1.100-bookworm
      # `--init` reaps the servers that the tests kill. The tests of process 1 create namespaces.
      options: --init --cap-add SYS_ADMIN
    steps:
      - uses: actions/checkout@v7
        with:
          # The checks of compatibility build the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ${{ matrix.command }}

  macos:
    runs-on: macos-26
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: brew install redis mariadb postgresql@15
      - run: cargo run -p goqueue-examples --example files
      # The default of 256 open files is too few for the servers.
      - run: ulimit -n 4096 && cargo xtask test --pass main,unit
