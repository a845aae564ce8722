# Builds and tries the packages of each platform. For a tag, it runs the soak and attaches them to a draft release.
# It publishes to no registry.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x64, machine: ubuntu-24.04 }
          - { platform: linux-arm64, machine: ubuntu-24.04-arm }
          - { platform: darwin-x64, machine: macos-15-intel }
          - { platform: darwin-arm64, machine: macos-15 }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 120
    env:
      RUSTUP_TOOLCHAIN: "1.100"
      MACOSX_DEPLOYMENT_TARGET: "13.0"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.platform == 'linux-x64'
      - name: Install mdBook, for the manual in HTML
        if: matrix.platform == 'linux-x64'
        run: micromamba create --yes --prefix "$PWD/target/mdbook" --channel conda-forge mdbook=0.5.2 mdbook-mermaid=0.17.0
      - name: Package for Linux
        if: runner.os == 'Linux'
        env:
          CC_x86_64_unknown_linux_musl: musl-gcc
          CC_aarch64_unknown_linux_musl: musl-gcc
          # GCC's helpers for atomic operations need glibc.
          CFLAGS_aarch64_unknown_linux_musl: -mno-outline-atomics
        run: |
          sudo apt-get update
          sudo apt-get install --yes musl-tools dpkg-dev
          rustup target add "$(uname -m)-unknown-linux-musl"
          cargo xtask package --static
          file target/*-musl/production/clinch | grep -E 'static(ally|-pie) linked'
      - name: Package for macOS
        if: runner.os == 'macOS'
        run: cargo xtask package
      - name: Install the npm archives, kill nodes under load, and test the template
        run: |
          cd "$(mktemp -d)"
          npm install --prefix . --offline "$GITHUB_WORKSPACE"/target/dist/*.tgz
          node_modules/.bin/clinch demo --increments 20000
          node_modules/.bin/clinch new shop --lang typescript
          cd shop
          npm install
          npm test
      - name: Leave the launcher to one platform
        if: matrix.platform != 'linux-x64'
        run: rm target/dist/clinch-[0-9]*.tgz
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.platform }}
          path: target/dist/
          if-no-files-found: error

  soak:
    if: github.ref_type == 'tag'
    uses: ./.github/workflows/soak.yml

  draft:
    if: github.ref_type == 'tag'
    needs: [build, soak]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum clinch* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." clinch* SHA256SUMS
