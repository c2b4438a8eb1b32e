#!/bin/bash
# Builds packages from the source tree, or only the programs (for packaging/install.sh).
#
#     packaging/build.sh deb|rpm|programs [--for-rhel8] [--profile dist|release|dev] [--out DIR]
#
# Requires Rust 1.88 or later (from rustup; not every distribution has it) and a C compiler. `deb` also
# requires debhelper and dpkg-dev, and `rpm` requires rpm-build (on Debian: rpm). The packages are written to
# DIR (default: target/packages).
#
# Programs need at least the glibc of the host that built them. With --for-rhel8 they run on RHEL 8 and all later
# distributions. That option downloads glibc 2.28 from conda-forge, and builds in target/rhel8.
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-}
case $kind in deb | rpm | programs) shift ;; *) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 2 ;; esac
profile=dist out='' for_rhel8=
while (($#)); do
	case $1 in
	--for-rhel8) for_rhel8=1; shift ;;
	--profile) profile=${2:?--profile needs a name}; shift 2 ;;
	--out) out=${2:?--out needs a directory}; shift 2 ;;
	*) echo "$0: unknown argument \`$1\`" >&2; exit 2 ;;
	esac
done

# Check for tools before the long build. `need` takes a command, its Debian package and its RPM package.
missing=()
need() {
	command -v "$1" >/dev/null && return
	if command -v apt-get >/dev/null; then missing+=("$2"); else missing+=("$3"); fi
}
need cc gcc gcc
case $kind in
deb) need dh debhelper debhelper && need dpkg-buildpackage dpkg-dev dpkg-dev ;;
rpm) need rpmbuild rpm rpm-build ;;
esac
if ((${#missing[@]})); then
	installer=dnf
	! command -v apt-get >/dev/null || installer=apt-get
	echo "$0: build tools are missing; run as root: $installer install ${missing[*]}" >&2
	exit 1
fi
command -v cargo >/dev/null || { echo "$0: cargo was not found; install Rust 1.88 or later (https://rustup.rs)" >&2; exit 1; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=${out:-$target/packages}
if [[ $for_rhel8 ]]; then
	xtask/run sysroot
	target=$target/rhel8
	host=$(rustc -vV | sed -n 's/^host: //p' | tr a-z- A-Z_)
	export CARGO_TARGET_DIR=$target COORDINATOOL_SYSROOT=$target/sysroot CC=$PWD/packaging/rhel8-gcc
	export "CARGO_TARGET_${host}_LINKER=$CC"
fi
built=$target/$profile
[[ $profile != dev ]] || built=$target/debug
# Build in the source tree, so that the next build is incremental.
if [[ $profile == dev ]]; then
	# Use the same package selection as the tests. Another one changes the features and rebuilds everything.
	cargo build --locked --workspace --lib --bins --examples
else
	cargo build --locked --profile "$profile" -p coordinatool -p coordinatool-preload -p coordinatool-observer -p coordinatool-web \
		-p coordinatool-mover -p coordinatool-policy --no-default-features \
		--features coordinatool/daemon,coordinatool/agent,coordinatool/client,coordinatool-mover/s3 \
		--features coordinatool-policy/postgresql,coordinatool-policy/s3
fi
[[ $kind != programs ]] || exit 0

mkdir -p "$out"
out=$(cd "$out" && pwd)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
source=$work/coordinatool-$version
mkdir "$source"
# Copy tracked and new files, but not ignored ones.
git ls-files -z --cached --others --exclude-standard | tar --null --files-from=- -cf - | tar -xf - -C "$source"

echo "Packing (log: $out/$kind.log) ..." >&2
export COORDINATOOL_BUILT=$built
# Development packages need not be small, so skip the compression.
[[ $profile != dev ]] || export COORDINATOOL_QUICK=1
case $kind in
deb)
	cp -r packaging/debian "$source/debian"
	sed -i "s/@VERSION@/$version/; s/@DATE@/$(date -R -d "@$(git log -1 --format=%ct)")/" "$source/debian/changelog"
	# -d: cargo comes from rustup, not from a package.
	(cd "$source" && dpkg-buildpackage -b -us -uc -d) >"$out/deb.log" 2>&1 || { tail -n 40 "$out/deb.log" >&2; exit 1; }
	packages=("$work"/*.deb) install="apt install"
	;;
rpm)
	mkdir -p "$work"/rpm/{BUILD,RPMS,SOURCES,SPECS,SRPMS}
	tar -C "$work" -czf "$work/rpm/SOURCES/coordinatool-$version.tar.gz" "coordinatool-$version"
	rpmbuild -bb --nodeps --define "_topdir $work/rpm" --define "coordinatool_version $version" \
		packaging/rpm/coordinatool.spec >"$out/rpm.log" 2>&1 || { tail -n 40 "$out/rpm.log" >&2; exit 1; }
	packages=("$work"/rpm/RPMS/*/*.rpm) install="dnf install"
	;;
esac
cp "${packages[@]}" "$out"
packages=("${packages[@]##*/}")
printf "$out/%s\n" "${packages[@]}"
of() { printf './%s ' "${packages[@]}" | grep -o "\./$1[-_][0-9][^ ]*"; }
cat >&2 <<END

As root, in $out:
  the HSM node:    $install $(of coordinatool) $(of coordinatool-client)
  each mover:      $install $(of coordinatool-mover)
  policy engine:   $install $(of coordinatool-policy) $(of coordinatool-client)
  other copytools: $install $(of coordinatool-lib)
  Lustre servers:  $install $(of coordinatool-agent)    (high availability, metrics)
  the web UI host: $install $(of coordinatool-web)
END
