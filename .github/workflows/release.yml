# Builds the packages of a tag for x86-64 and arm64, and attaches them to a draft release if the tag passes the check.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/check.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # A package needs a C library as new as the one that it was built with. This is also the Dockerfile's base.
    container:
      image: rust:1-bookworm
      # The default profile forbids io_uring, and what the training leaves out is optimised for size.
      options: --security-opt seccomp=unconfined
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install the compiler of rust-toolchain.toml
        run: rustup toolchain install --profile minimal && rustup component add llvm-tools
      - name: Build
        env:
          # That of RHEL 9.
          GLIBC_MAX: "2.34"
          RPM_SECRET_KEY: ${{ secrets.RPM_SECRET_KEY }}
        run: |
          git config --global --add safe.directory "$PWD"
          scripts/lib/need dpkg-dev dpkg-shlibdeps --version
          scripts/lib/need rpm rpmbuild --version
          : "${RPM_SECRET_KEY:?add this secret to the repository: an armored GnuPG key without a passphrase}"
          printenv RPM_SECRET_KEY | gpg --batch --import
          unset RPM_SECRET_KEY
          RPM_KEY=$(gpg --list-secret-keys --with-colons | awk -F: '$1 == "fpr" { print $10; exit }') \
            scripts/package --pgo packages
      - name: Compare the version with the tag
        run: test "$(target/release/curia version | head -n 1)" = "curia $GITHUB_REF_NAME"
      - name: Run a server from each package
        run: scripts/test-package target/release/curia
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.runner }}
          path: packages

  draft:
    needs: [check, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- curia* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." curia* SHA256SUMS
