name: Advisories

on:
  # An advisory can appear without any change here, so it does not block pull requests.
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    name: cargo audit
    runs-on: ubuntu-latest
    timeout-minutes: 20
    env:
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - run: cargo install --locked cargo-audit
      - run: cargo audit
      - run: cargo audit --file tests/old_driver/Cargo.lock
      - run: cargo audit --file tests/burst/Cargo.lock
