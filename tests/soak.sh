#!/bin/bash
# Runs the soak test of docs/internals/soak.md on a site of 14 containers on this machine. It needs root, and on Debian
# installs the tools that it needs. tests/site/soak.py gets the options, such as `--seed 7 --rounds 3`.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
. tests/site/prepare.sh

prepare_site
install_programs bindfs:bindfs
exec tests/site/soak.py "${lab_options[@]}" "$@"
