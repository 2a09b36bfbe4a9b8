name: soak

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - uses: Swatinem/rust-cache@v2
      # The cache keeps only what cargo has built, so these would be incomplete.
      - run: rm -rf target/tools target/peers target/keyway-java
      # The log has the random seed, and the command that repeats the run.
      - run: ./check --install soak
