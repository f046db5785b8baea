name: CI

on:
  push:
    branches: ["**"]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: First seed of the scenarios, to repeat a run (default is a new one)

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'push' || github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  # Also at night: a new advisory needs no change here.
  checks:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        target: [doc, audit, lint-workflow]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: .github/debian12 'make ${{ matrix.target }}'

  # As a newcomer runs it: without root, and with nothing installed.
  test:
    name: make test
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make test

  test-all:
    name: make test-all
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: .github/debian12 .ci/run

  # The roles are only expected to work on Ubuntu. Once a role has passed here, its role.toml can list that system as tested.
  ubuntu:
    name: cftest of the library on Ubuntu 24.04
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make dist GLIBC=system
      - run: |
          failed=()
          for role in share/roles/*; do
            [ "$role" = share/roles/containers ] || target/dist/dsau cftest --role "$role" --image ubuntu:24.04 || failed+=("$role")
          done
          [ ${#failed[@]} = 0 ] || { echo "failed: ${failed[*]}"; exit 1; }

  # Each lane of tests/scenarios/list is a job of its own, to stay well below the limit of six hours. Only a tag runs 'release',
  # which is so long that each of its scenarios is a job.
  lanes:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      matrix: ${{ steps.list.outputs.matrix }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: list
        run: |
          matrix=$(awk -v ref="$GITHUB_REF_TYPE" '/^[^# ]/ && ($2 != "release" || ref == "tag") { print ($2 == "release" ? $1 : $2), $1 }' \
            tests/scenarios/list |
            jq -cRn '[inputs / " "] | group_by(.[0]) | map({lane: .[0][0], only: map(.[1]) | join(" ")})')
          echo "matrix=$matrix" >>"$GITHUB_OUTPUT"

  scenarios:
    name: make test-long (${{ matrix.lane }})
    needs: lanes
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.lanes.outputs.matrix) }}
    steps:
      - uses: actions/checkout@v7
        with:
          # Tests of upgrades build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: |
          echo "make test-long SEED=$SEED ONLY='$ONLY'"
          .github/debian12 'make test-long'
        # Leaves time to save the logs.
        timeout-minutes: 345
        env:
          ONLY: ${{ matrix.only }}
          # A scenario also uses the seeds that follow its first.
          SEED: ${{ inputs.seed || format('{0}000', github.run_number) }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: scenarios-${{ matrix.lane }}
          path: /srv/dsau/target/scenarios/*.log

  # The files are artifacts of the run. A maintainer publishes them, so the token needs no write access.
  release:
    name: make release
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [checks, test, test-all, scenarios]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v3
      - run: .github/debian12 'rustup target add aarch64-unknown-linux-gnu; tests/setup release; make release'
      - uses: actions/upload-artifact@v7
        with:
          name: dsau-${{ github.ref_name }}
          if-no-files-found: error
          path: /srv/dsau/target/dsau-*/*
