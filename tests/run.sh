#!/bin/bash
# Builds and runs all tests. As root on Debian, it first installs the packages that they need.
# Arguments select tests, as for `cargo xtask test`: `tests/run.sh hsm::rows`.
exec "$(dirname "$0")/../xtask/run" test "$@"
