#!/bin/bash
# Upgrades a running site from the packages of earlier releases, and goes back, as docs/site/upgrade.md describes.
#
#     tests/upgrade.sh [--built DIRECTORY] [RELEASE...]     default: all of RELEASES
#
# The programs of a release are built from git's history into DIRECTORY/RELEASE/programs, unless they are there. The
# default DIRECTORY is target/released. Needs root. On Debian, the script first installs the tools that it needs.
set -euo pipefail
built=
if [[ ${1:-} == --built ]]; then
	built=$(realpath "${2:?--built needs a directory}")
	shift 2
fi
cd "$(dirname "$0")/.."
. tests/site/prepare.sh

RELEASES=(6455f6e7 b02f3c53)
(($#)) || set -- "${RELEASES[@]}"
built=${built:-$PWD/target/released}

install_programs jq:jq
prepare_site

for release; do
	[[ -d $built/$release/programs ]] || tests/released/build.sh "$built" "$release"
	work=$site_build/$release
	rm -rf "$work"
	mkdir -p "$work/source"
	git archive "$release" | tar -xf - -C "$work/source"

	# These are the steps of that release's packaging/build.sh, which needs a git clone and takes no built programs.
	echo "Packing the release $release (log: $work/deb.log) ..."
	(
		cd "$work/source"
		version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
		cp -r packaging/debian debian
		sed -i "s/@VERSION@/$version/; s/@DATE@/$(date -R)/" debian/changelog
		COORDINATOOL_BUILT=$built/$release/programs COORDINATOOL_QUICK=1 dpkg-buildpackage -b -us -uc -d
	) >"$work/deb.log" 2>&1 || { tail -n 40 "$work/deb.log" >&2; exit 1; }

	options=(--old "$work")
	[[ ! -d $work/source/crates/setup ]] || options+=(--setup)
	# The policy index has had its present format since 1.0.0.
	git merge-base --is-ancestor b02f3c53 "$release" || options+=(--restore-index)
	tests/site/upgrade.py "${lab_options[@]}" "${options[@]}"
	rm -rf "$work"
done
