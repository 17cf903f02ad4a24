# Runs .ci/run on GitHub Actions.
name: check

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the compiler of rust-toolchain.toml
        run: rustup toolchain install --profile minimal && rustup component add clippy rustfmt
      # For SeaweedFS, the S3 server of the tests.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # As root, the check installs the packages that it needs and injects network faults.
      - name: Check
        run: sudo env "PATH=$PATH" "RUSTUP_HOME=$HOME/.rustup" "CARGO_HOME=$HOME/.cargo" .ci/run
