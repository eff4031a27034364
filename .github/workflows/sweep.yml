# CI always runs the same seeds. Each run of this workflow takes the next 500 of every workload.
name: Simulator sweep

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  sweep:
    name: sim ${{ matrix.workload }}
    strategy:
      fail-fast: false
      matrix:
        # A single node needs no option.
        workload: ["", --cluster, --transactions, --groups, --storage, --journal, --tiering, --compaction, --openings, --crowds, --balance, --restarts, --damage, --degraded, --healthy, --paired]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: Swatinem/rust-cache@v2

      # The campaigns use the seeds below a million. A repeated run has the same number.
      - run: |
          first=$((1000000 + GITHUB_RUN_NUMBER * 500))
          cargo xtask sim ${{ matrix.workload }} --keep-going --seeds "$first..$((first + 500))"
