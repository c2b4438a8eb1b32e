#!/bin/bash
# Upgrades a running site from the packages of the previous release, and goes back, as docs/site/upgrade.md describes.
#
#     tests/upgrade.sh [DIRECTORY]
#
# DIRECTORY holds the built programs of the previous release. Without it, they are built from git's history, in
# target/previous-release. Needs root. On Debian, the script first installs the tools that it needs.
set -euo pipefail
old_programs=${1:+$(realpath "$1")}
cd "$(dirname "$0")/.."
. tests/install_packages.sh

PREVIOUS_RELEASE=6455f6e7

install_programs dh:debhelper dpkg-buildpackage:dpkg-dev systemd-sysusers:systemd etcd:etcd-server \
	redis-server:redis-server redis-sentinel:redis-sentinel sqlite3:sqlite3 curl:curl ip:iproute2 /usr/bin/python3:python3

programs=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug
work=$PWD/target/previous-release
rm -rf "$work"/{source,old,new}
mkdir -p "$work"/{source,old}
git archive "$PREVIOUS_RELEASE" | tar -xf - -C "$work/source"

if [[ -z $old_programs ]]; then
	old_programs=$work/target/debug
	CARGO_TARGET_DIR=$work/target "$work/source/packaging/build.sh" programs --profile dev
fi

# These are the steps of that release's packaging/build.sh, which needs a git clone and takes no built programs.
echo "Packing the previous release (log: $work/deb.log) ..."
(
	cd "$work/source"
	version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
	cp -r packaging/debian debian
	sed -i "s/@VERSION@/$version/; s/@DATE@/$(date -R)/" debian/changelog
	COORDINATOOL_BUILT=$old_programs COORDINATOOL_QUICK=1 dpkg-buildpackage -b -us -uc -d
) >"$work/deb.log" 2>&1 || { tail -n 40 "$work/deb.log" >&2; exit 1; }
mv "$work"/*.deb "$work/old"

packaging/build.sh deb --profile dev --out "$work/new" >/dev/null
exec tests/site/upgrade.py --programs "$programs" --old "$work/old" --new "$work/new"
