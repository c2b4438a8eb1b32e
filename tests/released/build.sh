#!/bin/bash
# Builds the programs of released commits from git's history, without optimization.
#
#     tests/released/build.sh DIRECTORY [COMMIT...]
#
# Leaves DIRECTORY/COMMIT/source and DIRECTORY/COMMIT/programs. A commit that is already there is not built again.
# Without a COMMIT, it builds all those in tests/released/commits. The name `today` stands for the working tree.
set -euo pipefail
directory=$(realpath -m "$1")
shift
cd "$(dirname "$0")/../.."
. xtask/settings.sh
root=$PWD

commits=("$@")
[[ $# -gt 0 ]] || mapfile -t commits < <(grep -v '^#' tests/released/commits)

# `build_values PROGRAMS < MESSAGES` compiles values.rs against the libraries that cargo's JSON messages name.
build_values() {
	local name library options=()
	while read -r name library; do
		# Cargo has a directory for each library.
		options+=(-L "dependency=${library%/*}")
		if [[ $name =~ ^coordinatool(_web|_mover_link|_policy_core|_archive_s3)?$ ]]; then
			options+=(--extern "$name=$library" --cfg "$name")
		fi
	done < <(jq -r 'select(.reason == "compiler-artifact") | "\(.target.name) \(.filenames[] | select(test("[.](rlib|so)$")))"')
	rustc --edition 2024 "${options[@]}" -o "$1/values" "$root/tests/released/values.rs"
}

build_today() {
	local programs=$directory/today/programs target
	target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
	rm -rf "$programs"
	mkdir -p "$programs"

	cargo build --workspace --lib --bins --message-format json-render-diagnostics | build_values "$programs"
	ln -s "$target"/debug/{coordinatool,coordinatool-{agent,client,mover,observer,policy,web},ctool,halo} "$programs"
	ln -s "$target"/debug/{libcoordinatool_client.so,lustre-sim,lustre-sim-copytool} "$programs"
}

build_release() (
	local source=$directory/$1/source programs=$directory/$1/programs package program

	# With the commit's own file times, cargo would take the previous commit's crates for up to date.
	rm -rf "$source" "$programs.partial"
	mkdir -p "$source" "$programs.partial"
	git archive "$1" | tar --touch -xf - -C "$source"
	cd "$source"

	# With one target directory and the same optimization levels, the commits share many compiled dependencies.
	export CARGO_TARGET_DIR=$directory/target
	local build=(cargo build --locked)
	for package in crc32fast memchr ring; do
		build+=(--config "profile.dev.package.$package.opt-level=0")
	done

	# The features leave out the simulators.
	local features=coordinatool/daemon,coordinatool/agent,coordinatool/client
	[[ ! -d crates/mover ]] || features+=,coordinatool-mover/default,coordinatool-policy/default

	local built=(coordinatool coordinatool-agent coordinatool-client halo)
	[[ ! -f src/bin/ctool.rs ]] || built+=(ctool)
	for program in mover observer policy web; do
		[[ ! -d crates/$program && ! -d $program ]] || built+=("coordinatool-$program")
	done

	"${build[@]}" --workspace --no-default-features --features "$features" "${built[@]/#/--bin=}" \
		--message-format json-render-diagnostics | build_values "$programs.partial"
	cp "${built[@]/#/$CARGO_TARGET_DIR/debug/}" "$programs.partial"

	"${build[@]}" --package coordinatool-preload
	cp "$CARGO_TARGET_DIR/debug/libcoordinatool_client.so" "$programs.partial"
	mv "$programs.partial" "$programs"
)

for commit in "${commits[@]}"; do
	if [[ $commit == today ]]; then
		build_today
	elif [[ ! -d $directory/$commit/programs ]]; then
		build_release "$commit"
	fi
done
