name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # A binary of Debian 12 also runs with RHEL 9's glibc. The training for --pgo needs io_uring.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --ulimit nofile=1048576 --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # Git refuses a checkout that belongs to another user.
      - run: chown root .

      - name: Check that the tag names this version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

      - name: Install the tools
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless maven python3 rpm \
            gcc-aarch64-linux-gnu libc6-dev-arm64-cross libssl-dev libzstd-dev pkg-config qemu-user
          rustup component add llvm-tools
          rustup target add aarch64-unknown-linux-gnu

      - run: cargo xtask dist --all --pgo --out target/packages

      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  # Only this job may write, and it runs no code of the repository or of its dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages

      - run: sha256sum --check SHA256SUMS

      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "" ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
