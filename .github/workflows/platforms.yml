name: Platforms

on:
  push:
    branches: [main]
  pull_request:
  # A new stable Rust can break the README's commands without any change here.
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  readme:
    name: The README's commands on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - run: cargo run -p quickstart
      - run: cargo test --workspace --no-fail-fast

  minimum:
    name: The README's commands on the minimum Rust
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the `rust-version` of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install "${version:?}" --profile minimal --no-self-update
          echo "RUSTUP_TOOLCHAIN=$version" >>"$GITHUB_ENV"
      # The README's commands leave out the features of other drivers.
      - run: cargo check -p fence-runtime --all-features
      - run: cargo run -p quickstart
      - run: cargo test --workspace --no-fail-fast
