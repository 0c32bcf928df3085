# The checks that take too long for every change, or whose result can change without a commit.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  extra:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The checks of the packages create namespaces and cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The libraries are compared with the releases in the history.
          fetch-depth: 0
      - uses: ./.github/actions/container
      - run: .ci/extra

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
        exclude:
          - name: floods
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      # That test needs a network namespace, which Ubuntu denies to ordinary users.
      - if: matrix.name == 'starved'
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Naming the shell turns on `pipefail`, so that `tee` cannot hide a failure.
      - shell: bash
        run: scripts/long "$NAME" | tee "$RUNNER_TEMP/output"
        env:
          NAME: ${{ matrix.name }}
      - if: ${{ !cancelled() && startsWith(matrix.name, 'table') }}
        run: cat "$RUNNER_TEMP/output" >>"$GITHUB_STEP_SUMMARY"

  # The floods need the gateways and frameworks that CI installs.
  floods:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      options: --init
    env:
      CARGO_TARGET_DIR: /var/tmp/rlnode-ci/target
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/container
      - run: .ci/run install
      - run: scripts/long floods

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
