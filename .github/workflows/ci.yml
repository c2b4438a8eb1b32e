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
        description: Run the full checks, as the nightly run does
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
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container:
      # Debian 12. The Rust version is fixed, because a new one can add lints.
      image: rust:1.95-bookworm
      # The tests create network namespaces, mounts and cgroups. They kill processes, so process 1 must reap orphans.
      options: --privileged --cgroupns=host --init
      # Loop devices that are created after the start of the container appear only in the host's /dev.
      volumes:
        - /dev:/dev
    env:
      COORDINATOOL_REQUIRE_ADVISORIES: "1"
      FULL: ${{ github.event_name == 'schedule' || inputs.full == true }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The upgrade test builds the previous release from the history.
          fetch-depth: 0

      - name: Prepare the container
        run: |
          rustup component add clippy rustfmt
          # The checks run git as root, in a clone that belongs to the runner's user.
          git config --system --add safe.directory "$GITHUB_WORKSPACE"

      # These steps time out before the job does, so that the logs of a hung run are still uploaded.
      - name: Run the checks
        if: env.FULL != 'true'
        timeout-minutes: 45
        run: .ci/run

      - name: Run the full checks
        if: env.FULL == 'true'
        timeout-minutes: 330
        run: .ci/run --full

      # The names of the logs contain colons, which an artifact does not allow.
      - name: Pack the logs
        if: failure()
        run: tar --create --gzip --ignore-failed-read --file logs.tar.gz target/ci-logs target/test-logs

      - name: Upload the logs
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ github.run_attempt }}
          path: logs.tar.gz
          retention-days: 14

  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - name: Check the workspace with the rust-version of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
          rustup toolchain install --profile minimal --no-self-update "${version:?}"
          cargo "+$version" check --locked --workspace --all-targets
