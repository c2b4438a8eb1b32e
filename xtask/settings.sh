# The cargo settings of the tests and the demos. Each reuses the other's build only because both source this file.
# shellcheck shell=bash

# Incremental compilation and debug information slow down the first build, and most runs compile each crate once.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL-0} CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG-false}
# Keep the debug information of the standard library: the package test checks that the packages strip it.
export CARGO_PROFILE_DEV_STRIP=${CARGO_PROFILE_DEV_STRIP-none}
