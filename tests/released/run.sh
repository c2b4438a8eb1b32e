#!/bin/bash
# Compares today's programs with those of each released commit. See "Released versions" in docs/internals/testing.md.
#
#     tests/released/run.sh [DIRECTORY]
#
# DIRECTORY keeps the released programs between runs (default: target/released). Delete it after changing values.rs.
# Needs root.
set -euo pipefail
directory=${1:+$(realpath -m "$1")}
cd "$(dirname "$0")/../.."
. tests/install_packages.sh
directory=${directory:-$PWD/target/released}

install_programs jq:jq curl:curl ip:iproute2 python3:python3
tests/released/build.sh "$directory"
tests/released/build.sh "$directory" today
exec tests/released/compare.py "$directory"
