# Runs the steps of .ci/run in parallel. To reproduce a job locally, run ".ci/run STEP".
# Pull requests and pushes to main run the short form. The nightly schedule, release tags and manual
# runs use the full form, ".ci/run full STEP".
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
  workflow_call: # release.yml calls this workflow for a tag

permissions:
  contents: read

# A new push to a pull request cancels its previous run. Every push to main runs to completion.
concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref_type }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  step:
    name: ${{ matrix.step }}
    runs-on: ubuntu-24.04
    # This exceeds the timeouts in the Makefile, so that a hung test prints its stacks.
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        step:
          - format
          - lint
          - vuln
          - test
          - short
          - e2e
          - core
          - forwarded
          - http2
          - race
          - alerts
          - proxies
          - services
          - s3
          - browser
          - client
          - generated
          - example
          - package
          - soak
          - survive
          - planned
          - cost
          - upgrade
    steps:
      - uses: actions/checkout@v5
        with:
          # These steps build earlier releases from the history; 0 fetches all of it.
          fetch-depth: ${{ (matrix.step == 'upgrade' || matrix.step == 'e2e') && '0' || '1' }}
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          # This selects the toolchain line, so govulncheck checks the standard library of releases.
          go-version-file: go.mod
      - uses: actions/setup-node@v6
        if: contains(fromJSON('["e2e", "services", "s3", "browser", "client", "generated", "example"]'), matrix.step)
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.step == 's3' || matrix.step == 'services'
      - name: Run ${{ matrix.step }}
        run: .ci/run ${FULL:+full} "$STEP"
        env:
          FULL: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '1' || '' }}
          NO_SKIP: ${{ github.ref_type == 'tag' && '1' || '' }}
          STEP: ${{ matrix.step }}

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/image

  # The README's commands must work with the newest Go, if necessary by selecting another toolchain.
  newest-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          check-latest: true
      - run: make trellis && ./trellis version && make test
