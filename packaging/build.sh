#!/bin/bash
# Builds packages from the tree, or only the programs that they hold (for packaging/install.sh).
#
#   packaging/build.sh deb|rpm|programs [--profile dist|release|dev] [--out DIR]
#
# Needs Rust 1.88 or later (of rustup: no distribution's is new enough for all), a C compiler, and for `deb` debhelper and
# dpkg-dev, for `rpm` rpm-build (on Debian: rpm). The packages end in DIR (default: target/packages).
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-}
case $kind in deb | rpm | programs) shift ;; *) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 2 ;; esac
profile=dist out=
while (($#)); do
	case $1 in
	--profile) profile=${2:?--profile needs a name}; shift 2 ;;
	--out) out=${2:?--out needs a directory}; shift 2 ;;
	*) echo "$0: what is \`$1\`?" >&2; exit 2 ;;
	esac
done

# Before minutes go by. A command, and the package that has it: Debian's, then that of RPM distributions.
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
	echo "$0: first, as root: $installer install ${missing[*]}" >&2
	exit 1
fi
command -v cargo >/dev/null || { echo "$0: first install Rust 1.88 or later (https://rustup.rs)" >&2; exit 1; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
built=$target/$profile
[[ $profile != dev ]] || built=$target/debug
# In the tree, so that the next build is short.
if [[ $profile == dev ]]; then
	# As the tests build it: with other features everything would be built anew.
	cargo build --locked --workspace --lib --bins --examples
else
	cargo build --locked --profile "$profile" -p coordinatool -p coordinatool-preload -p coordinatool-observer -p coordinatool-web \
		--no-default-features --features coordinatool/daemon,coordinatool/agent,coordinatool/client
fi
[[ $kind != programs ]] || exit 0

out=${out:-$target/packages}
mkdir -p "$out"
out=$(cd "$out" && pwd)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
source=$work/coordinatool-$version
mkdir "$source"
# What is committed or about to be, not what lies about.
git ls-files -z --cached --others --exclude-standard | tar --null --files-from=- -cf - | tar -xf - -C "$source"

echo "Packing (log: $out/$kind.log) ..." >&2
export COORDINATOOL_BUILT=$built
# What is only tried need not be small.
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
  each mover:      $install $(of coordinatool-lib)
  Lustre servers:  $install $(of coordinatool-agent)    (high availability, figures)
  the page's host: $install $(of coordinatool-web)
END
