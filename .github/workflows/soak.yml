# Runs what may give another answer tomorrow, and so is not part of the gate: new seeds, and new versions in the registry.
name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      # A hosted runner lacks the disk for the part `large`.
      - id: list
        run: echo "names=$(.ci/soak --list | grep -vx large | jq --raw-input --null-input --compact-output '[inputs]')" >>"$GITHUB_OUTPUT"

  soak:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 210
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      CHROMIUM: google-chrome
    steps:
      - uses: actions/checkout@v4
        with:
          # For the last release, and because Cargo cannot fetch from a shallow clone.
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      - name: Install nextest and allow user namespaces, for the slow tests of hosts and of full disks
        if: matrix.part == 'tests'
        run: |
          cargo install --locked cargo-nextest --version 0.9.143
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/soak ${{ matrix.part }}
