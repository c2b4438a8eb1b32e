#!/bin/bash
# Tests the release of the last commit: its checksums, that its source archive is reproducible, and that its source RPM
# builds without a network, without git's history and without cached crates.
#
#     tests/release.sh
#
# The rebuild compiles the optimized programs, with the cargo in PATH. Needs root, for a network namespace. On Debian,
# the script first installs the tools that it needs. Its results remain in target/release-test.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/install_packages.sh

fail() { echo "release: $*" >&2; exit 1; }

install_programs dh:debhelper dpkg-buildpackage:dpkg-dev rpmbuild:rpm cpio:cpio

work=$PWD/target/release-test
rm -rf "$work"
packaging/build.sh release --profile dev --out "$work/release" >/dev/null
(cd "$work/release" && sha256sum --quiet --check SHA256SUMS) || fail "a checksum is wrong"
[[ $(wc -l <"$work/release/SHA256SUMS") == 18 ]] || fail "there should be 2 sources and 16 packages"

(umask 077 && TZ=Asia/Tokyo packaging/build.sh source --out "$work/again" >/dev/null)
cmp "$work"/release/*.tar.gz "$work"/again/*.tar.gz || fail "the source archive is not reproducible"

source_rpm=$(echo "$work"/release/*.src.rpm)
version=$(rpm -qp --qf '%{VERSION}' "$source_rpm")
rust_version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
rpm -qp --requires "$source_rpm" | grep -Fx "rust >= $rust_version" >/dev/null ||
	fail "the spec does not require Rust $rust_version, as Cargo.toml does"

# Outside the clone, cargo cannot use the clone's configuration.
top=$(mktemp -d)
trap 'rm -rf "$top"' EXIT
echo "Rebuilding the source RPM (log: $work/rebuild.log) ..."
CARGO_HOME=$top/cargo unshare --net rpmbuild --rebuild --nodeps --define "_topdir $top" "$source_rpm" \
	>"$work/rebuild.log" 2>&1 || { tail -n 40 "$work/rebuild.log" >&2; fail "the source RPM does not build offline"; }

mkdir "$work/rebuilt" "$work/root"
mv "$top"/RPMS/*/*.rpm "$work/rebuilt"
packages=("$work"/rebuilt/*.rpm)
((${#packages[@]} == 8)) || fail "the source RPM should build eight packages"
for package in "${packages[@]}"; do
	(cd "$work/root" && rpm2cpio "$package" | cpio -idm --quiet)
done

commit=$(git rev-parse HEAD)
for program in "$work"/root/usr/bin/*; do
	printed=$("$program" --version)
	[[ $printed == *" $version (${commit:0:12})" ]] || fail "${program##*/} prints the version \`$printed\`"
done
echo "release: the source archive of $version is reproducible, and its source RPM builds offline"
