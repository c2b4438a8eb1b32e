# Sourced by the demo scripts from the repository root. `build FEATURES PROGRAM...` builds the programs with the given
# features of the `coordinatool` crate. It sets `programs` to the output directory.
# shellcheck shell=bash

# For --help, print the header comment of the calling script without building anything.
case " $* " in *" --help "* | *" -h "*) sed -n '2,/^set/{/^set/d;s/^# \?//;p}' "tests/${0##*/}"; exit ;; esac

build() {
	local missing=() features=(--no-default-features --features "$1") messages library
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

	# Leaving out features saves time only until the tests have built the programs with all of them.
	[[ ! -e $programs/coordinatool-observer ]] || features=()

	# With `--workspace` and these settings, the tests reuse every crate that has no features of ours.
	messages=$(
		. xtask/settings.sh
		# rustc's allocator, jemalloc, is faster with huge pages.
		MALLOC_CONF=thp:always,metadata_thp:always cargo build --workspace "${features[@]}" "${@/#/--bin=}" \
			--message-format json-render-diagnostics
	)

	# Cargo builds the shared libraries as dependencies of the harness, and therefore not beside the programs.
	for library in libcoordinatool_client.so liblustreapi.so; do
		ln -sfr "$(grep -o "[^\"]*/$library" <<<"$messages")" "$programs/$library"
	done
}
