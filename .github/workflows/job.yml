# Runs one command of ci.yml as root on Debian 12.
name: Job

on:
  workflow_call:
    inputs:
      name:
        description: The name of the job's artifacts
        type: string
        required: true
      command:
        description: The command to run in the root of the clone
        type: string
        required: true

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    container:
      # Debian 12. The Rust version is the oldest supported one. A newer one can add lints.
      image: rust:1.100-bookworm
      # The tests create network namespaces, mounts and cgroups. They kill processes, so process 1 must reap orphans.
      options: --privileged --cgroupns=host --init
      # Loop devices that are created after the start of the container appear only in the host's /dev.
      volumes:
        - /dev:/dev
    env:
      COORDINATOOL_REQUIRE_ADVISORIES: "1"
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

      # This step times out before the job does, so that the logs of a hung run are still uploaded.
      - name: Run the command
        timeout-minutes: 65
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -c "$COMMAND"

      - name: Upload the result of a long job
        uses: actions/upload-artifact@v6
        with:
          name: result-${{ inputs.name }}-${{ github.run_attempt }}
          path: target/long-jobs
          if-no-files-found: ignore

      # The names of the logs contain colons, which an artifact does not allow.
      - name: Pack the logs
        if: failure()
        run: tar --create --gzip --ignore-failed-read --file logs.tar.gz target/ci-logs target/test-logs

      - name: Upload the logs
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ inputs.name }}-${{ github.run_attempt }}
          path: logs.tar.gz
          retention-days: 14
