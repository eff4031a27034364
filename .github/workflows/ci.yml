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

# As in .ci/run.
env:
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_DEV_DEBUG: 0

jobs:
  test:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      # Together they run .ci/run. The last job has every step that no other names.
      matrix:
        include:
          - name: lints
            command: cargo xtask test --only prerequisites,fmt,tidy,shellcheck,actionlint,ruff,javascript,gofmt,deny,clippy,doc
          - name: debug
            command: cargo test && cargo xtask test --only prerequisites,kafka,system,glommio,bundled,loom
          - name: optimised
            command: cargo xtask test --skip fmt,tidy,shellcheck,actionlint,ruff,gofmt,deny,clippy,doc,unit,system,glommio,bundled,loom
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The suite installs Debian's packages, and some tests need mounts, FUSE and io_uring.
    # The volume keeps the tests' files off overlayfs.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --ulimit nofile=1048576 --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # It keeps the registry and the compiled dependencies, by toolchain and lock file.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
          save-if: ${{ github.ref == 'refs/heads/main' }}

      # Git refuses a checkout that belongs to another user.
      - run: chown root .

      - run: ${{ matrix.command }}
