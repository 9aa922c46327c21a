# Looks for known vulnerabilities in the dependencies: each week, because they appear without a commit, and for a release.
name: Advisories

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-26.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: cargo install --locked cargo-audit
      - run: tools/check-advisories
