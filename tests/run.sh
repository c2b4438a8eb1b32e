#!/bin/bash
# Builds and runs tests. `cargo xtask help` lists all options.
#
#     tests/run.sh            the quick tests, which need only Rust and a C compiler
#     tests/run.sh AREA...    hsm, mover, policy, ha, web, site or all; as root on Debian, installs what they need
#     tests/run.sh hsm::rows  the tests whose name contains this text
exec "$(dirname "$0")/../xtask/run" test "$@"
