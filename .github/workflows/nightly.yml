# The checks that take too long for every change, or whose result can change without a commit.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: scripts/long list | jq -Rnr '"names=\([inputs])"' >>"$GITHUB_OUTPUT"

  # Each long test needs an idle machine. The simulator's tables also go to the summary of the run.
  long:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      # Naming the shell turns on `pipefail`, so that `tee` cannot hide a failure.
      - shell: bash
        run: scripts/long "$NAME" | tee "$RUNNER_TEMP/output"
        env:
          NAME: ${{ matrix.name }}
      - if: ${{ !cancelled() && startsWith(matrix.name, 'table') }}
        run: cat "$RUNNER_TEMP/output" >>"$GITHUB_STEP_SUMMARY"

  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          # The script builds the last release from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: scripts/upgrade

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: cargo install cargo-deny --locked
      - run: scripts/gate advisories
