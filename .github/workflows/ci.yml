# Runs everything that must pass before a merge, and before a release.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-26.04
    timeout-minutes: 90
    # `.ci/run` installs its tools from Debian, as root. `--init` reaps the processes of killed nodes.
    container:
      image: rust:1.100-trixie
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The test of a rolling upgrade builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # The checkout does not belong to the container's user, so git would refuse it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
