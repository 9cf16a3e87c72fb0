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
          - cargo xtask check --builds && cargo xtask recipes
          - cargo xtask test --pass newest,mariadb
          - cargo xtask oldest && cargo xtask test --pass oldest
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # Debian 12 has the oldest supported PostgreSQL and MariaDB, which the tests install as root.
    container:
      image: rust:1.95-bookworm
      # Reaps the servers that the tests kill.
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The checks of compatibility build the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy
      - run: ${{ matrix.command }}
