# Runs what may give another answer tomorrow, and so is not part of the gate: new seeds, and new versions in the registry.
name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        script: [soak, dependents]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v4
        with:
          # Cargo cannot fetch from a shallow clone.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/${{ matrix.script }}
