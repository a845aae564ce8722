# Runs the gate. What it checks is decided in .ci/run and xtask, not here.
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
  gate:
    runs-on: ubuntu-24.04
    # Above the budget of the gate, so that it can print its totals.
    timeout-minutes: 110
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      # Part of the runner's image. Ubuntu has Chromium only as a snap.
      CHROMIUM: google-chrome
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Rust and nextest
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
          cargo install --locked cargo-nextest --version 0.9.143
      - name: Allow user namespaces, for the tests of hosts and of full disks
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - name: Run the gate
        run: |
          export TMPDIR="$RUNNER_TEMP"
          exec .ci/run
      - name: Keep the logs of a failure
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: ${{ runner.temp }}/tmp.*/*.log

  # The gate builds only for Linux with glibc.
  other-systems:
    strategy:
      matrix:
        include:
          - { target: x86_64-unknown-linux-musl, machine: ubuntu-24.04 }
          - { target: aarch64-apple-darwin, machine: macos-15 }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 30
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      CARGO_BUILD_TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes musl-tools
      - run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$CARGO_BUILD_TARGET"
          cargo check --locked --bin clinch --features otlp,postgres,s3,sql
