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
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - name: Free disk space for the builds
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet

      # The suite installs Debian's packages, and some tests need root, mounts, FUSE and io_uring.
      # Root owns its copy of the source, and the volumes keep the tests' files off overlayfs.
      - name: Run the suite on Debian
        run: >-
          docker run --rm --init --privileged --ulimit nofile=1048576
          --volume "$PWD:/checkout:ro" --volume /source --volume /tmp --workdir /source
          rust:1.95.0-bookworm sh -c 'cp -R /checkout/. . && exec .ci/run'
