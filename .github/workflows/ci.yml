# The checks themselves are in .ci/run, so that they are the same on a developer's machine.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      full:
        description: Also run the long jobs, as the nightly run does
        type: boolean
        default: false

permissions:
  contents: read

# A new push to a pull request cancels the run for the previous one.
concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  # What a newcomer types. Without a container, the job runs as an ordinary user.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: tests/demo.sh
      - run: tests/run.sh
      - run: cargo test --workspace

  checks:
    uses: ./.github/workflows/job.yml
    with:
      name: checks
      command: .ci/run --skip areas

  area:
    strategy:
      fail-fast: false
      matrix:
        area: [hsm, mover, policy, ha, web, site]
    uses: ./.github/workflows/job.yml
    with:
      name: area-${{ matrix.area }}
      command: tests/run.sh ${{ matrix.area }}

  long:
    if: github.event_name == 'schedule' || inputs.full == true
    strategy:
      fail-fast: false
      matrix:
        job: [seeds, mutations, stress, lustre-versions, site, soak, upgrade, released, packages, rhel8, release, features, rustdoc]
    uses: ./.github/workflows/job.yml
    with:
      name: long-${{ matrix.job }}
      command: .ci/run --only ${{ matrix.job }}
