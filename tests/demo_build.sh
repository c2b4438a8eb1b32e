# Sourced by the demo scripts from the repository root. `build FEATURES PACKAGE... -- PROGRAM...` builds the
# programs with the given features of the `coordinatool` crate, and the libraries of the packages. It sets
# `programs` to the output directory.
# shellcheck shell=bash

# For --help, print the header comment of the calling script without building anything.
case " $* " in *" --help "* | *" -h "*) sed -n '2,/^set/{/^set/d;s/^# \?//;p}' "tests/${0##*/}"; exit ;; esac

build() {
	local missing=() options=() package roles=$1
	shift
	# shellcheck disable=SC2034 # Used by the script that sources this file.
	programs=${CARGO_TARGET_DIR:-target}/debug
	# CI has built the whole workspace for the tests already.
	[[ -z ${COORDINATOOL_TEST_BUILT:-} ]] || return 0
	command -v cargo >/dev/null || missing+=("a Rust toolchain (cargo, from https://rustup.rs)")
	command -v cc >/dev/null || missing+=("a C compiler (cc, on most systems from the package gcc)")
	if ((${#missing[@]})); then
		printf 'Missing: %s\n' "${missing[@]}" >&2
		exit 1
	fi

	# If the tests have been built, their programs will do. Only their build includes the examples.
	if [[ -e $programs/examples/demo-site ]]; then
		xtask/run build
		return
	fi

	while [[ $1 != -- ]]; do
		options+=(-p "$1")
		shift
	done
	shift
	(
		# These settings make the first build fast. rustc's allocator, jemalloc, is faster with huge pages.
		export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG-false} CARGO_INCREMENTAL=${CARGO_INCREMENTAL-0}
		export CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false CARGO_PROFILE_DEV_PANIC=abort
		export CARGO_PROFILE_DEV_CODEGEN_UNITS=2 CARGO_PROFILE_DEV_BUILD_OVERRIDE_CODEGEN_UNITS=1
		export MALLOC_CONF=thp:always,metadata_thp:always

		# A demo moves little data, so it does not need the crates that Cargo.toml optimizes for the tests.
		for package in coordinatool-hsm-protocol crc-fast crc32fast memchr ring; do
			options+=(--config "profile.dev.package.$package.opt-level=0")
		done
		cargo build --no-default-features --features "$roles" -p coordinatool -p harness "${options[@]}" --lib "${@/#/--bin=}"
	)
}
