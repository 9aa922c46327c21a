# Runs the tests that CI leaves out. The seed is the date, so each night tries new random cases.
name: Nightly

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    strategy:
      fail-fast: false
      # Separate jobs, because `soak --all` takes over three hours, and GitHub stops a job after six.
      matrix:
        task: [soak, checked-runtime]
    runs-on: ubuntu-26.04
    timeout-minutes: 360
    container:
      # The tests build packages, so they use the same system as a release does.
      image: rust:1.100-bookworm
      # The tests run as root, and create namespaces, mounts, cgroups and containers. `--init` reaps killed nodes.
      options: --init --privileged --cgroupns=host
      volumes:
        # New loop devices appear only in the host's /dev.
        - /dev:/dev
        # Podman cannot keep its layers on the container's own overlay file system.
        - /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          # The test of a rolling upgrade builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.task == 'soak'
        with:
          init-shell: none
      # The checkout does not belong to the container's user, so git would refuse it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run each long test
        if: matrix.task == 'soak'
        run: |
          tools/check-tools --all --install
          cargo xtask soak --all --seed "$(date --utc +%Y%m%d)" | tee "$RUNNER_TEMP/soak.log"
          # `soak --all` tolerates a test that cannot run, but no other workflow would run that test.
          if grep ' s  SKIPPED ' "$RUNNER_TEMP/soak.log"; then exit 1; fi
      - name: Test the checked runtime
        if: matrix.task == 'checked-runtime'
        run: |
          tools/check-tools --install
          cargo xtask js-runtime --checked
