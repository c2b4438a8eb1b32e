#!/bin/bash
# Builds packages, the source archive, or a whole release.
#
#     packaging/build.sh deb|rpm|programs|source|release [--for-rhel8] [--profile dist|release|dev] [--out DIR]
#
#     deb, rpm   the packages
#     programs   only the programs, for packaging/install.sh
#     source     the source archive of the last commit with all crates, and the source RPM; both build offline
#     release    all of these, and their checksums in SHA256SUMS
#
# Requires Rust 1.100 or later and a C compiler. Debian packages also require debhelper and dpkg-dev, and RPMs require
# rpm-build (on Debian: rpm). The results are written to DIR (default: target/packages).
#
# Programs need at least the glibc of the host that built them. With --for-rhel8 they run on RHEL 8 and all later
# distributions. That option downloads glibc 2.28 from conda-forge, and builds in target/rhel8.
set -euo pipefail
cd "$(dirname "$0")/.."

kind=${1:-}
case $kind in
deb | rpm | programs | source | release) shift ;;
*) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 2 ;;
esac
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
[[ $kind == source ]] || need cc gcc gcc
case $kind in deb | release) need dh debhelper debhelper && need dpkg-buildpackage dpkg-dev dpkg-dev ;; esac
case $kind in rpm | source | release) need rpmbuild rpm rpm-build ;; esac
if ((${#missing[@]})); then
	installer=dnf
	! command -v apt-get >/dev/null || installer=apt-get
	echo "$0: build tools are missing; run as root: $installer install ${missing[*]}" >&2
	exit 1
fi
command -v cargo >/dev/null || { echo "$0: cargo was not found; install Rust 1.100 or later (https://rustup.rs)" >&2; exit 1; }

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
name=coordinatool-$version
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=$(realpath -m "${out:-$target/packages}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The names of the files that have been written to $out.
results=()

# All files of the source archive have the time of its commit.
if [[ -e .git ]]; then commit_time=$(git log -1 --format=%ct); else commit_time=$(stat -c %Y Cargo.toml); fi

# Builds the programs in the source tree, so that the next build is incremental. Sets COORDINATOOL_BUILT to their
# directory, from which the spec and debian/rules take them.
build_programs() {
	if [[ $for_rhel8 ]]; then
		xtask/run sysroot
		target=$target/rhel8
		host=$(rustc -vV | sed -n 's/^host: //p' | tr a-z- A-Z_)
		export CARGO_TARGET_DIR=$target COORDINATOOL_SYSROOT=$target/sysroot CC=$PWD/packaging/rhel8-gcc
		export "CARGO_TARGET_${host}_LINKER=$CC"
	fi

	if [[ $profile == dev ]]; then
		# Use the same package selection as the tests. Another one changes the features and rebuilds everything.
		cargo build --locked --workspace --lib --bins --examples
		# Development packages need not be small, so skip the compression.
		export COORDINATOOL_BUILT=$target/debug COORDINATOOL_QUICK=1
	else
		cargo build --locked --profile "$profile" -p coordinatool -p coordinatool-preload -p coordinatool-observer \
			-p coordinatool-web -p coordinatool-mover -p coordinatool-policy --no-default-features \
			--features coordinatool/daemon,coordinatool/agent,coordinatool/client,coordinatool-mover/s3 \
			--features coordinatool-policy/postgresql,coordinatool-policy/s3
		export COORDINATOOL_BUILT=$target/$profile
	fi
}

logged() { # NAME COMMAND...: writes the command's output to NAME.log, and shows its end after a failure
	local log=$out/$1.log
	shift
	mkdir -p "$out"
	echo "Packing (log: $log) ..." >&2
	"$@" >"$log" 2>&1 || { tail -n 40 "$log" >&2; exit 1; }
}

add_results() { # FILE...
	cp "$@" "$out"
	results+=("${@##*/}")
}

copy_tree() { # DIRECTORY: copies the source tree with its uncommitted changes, but without what was built
	mkdir -p "$1"
	if [[ -e .git ]]; then
		# git also lists a deleted file until its deletion is staged.
		git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read --files-from=- -cf -
	else
		tar --exclude=./target --exclude=./vendor -cf - .
	fi | tar -xf - -C "$1"
}

run_rpmbuild() { # LOG TREE OPTION...: builds from TREE's spec, and from the archive in $work/LOG/SOURCES
	local top=$work/$1
	mkdir -p "$top/SPECS"
	sed "s/@VERSION@/$version/" "$2/packaging/rpm/coordinatool.spec" >"$top/SPECS/coordinatool.spec"
	# --nodeps: Rust may come from rustup instead of a package.
	logged "$1" rpmbuild --nodeps --define "_topdir $top" "${@:3}" "$top/SPECS/coordinatool.spec"
}

pack_deb() {
	local tree=$work/deb/$name
	copy_tree "$tree"
	cp -r packaging/debian "$tree/debian"
	sed -i "s/@VERSION@/$version/; s/@DATE@/$(date -R -d "@$commit_time")/" "$tree/debian/changelog"
	# -d: Rust may come from rustup instead of a package.
	logged deb env -C "$tree" dpkg-buildpackage -b -us -uc -d
	add_results "$work"/deb/*.deb
}

pack_rpm() {
	local sources=$work/rpm/SOURCES
	copy_tree "$sources/$name"
	tar -C "$sources" -czf "$sources/$name.tar.gz" "$name"
	run_rpmbuild rpm . -bb
	add_results "$work"/rpm/RPMS/*/*.rpm
}

# The archive depends only on the commit, and on the versions of cargo, tar and gzip.
pack_source() {
	local sources=$work/srpm/SOURCES
	local tree=$sources/$name
	mkdir -p "$tree"
	git archive HEAD | tar -xf - -C "$tree"

	logged vendor cargo vendor --locked --respect-source-config --manifest-path "$tree/Cargo.toml" "$tree/vendor"
	cat >>"$tree/.cargo/config.toml" <<-'END'

		[source.crates-io]
		replace-with = "vendor"

		[source.vendor]
		directory = "vendor"
	END

	# Without git, `--version` takes the commit from this file. See crates/base/build.rs.
	printf '{"git": {"sha1": "%s"}}\n' "$(git rev-parse HEAD)" >"$tree/crates/base/.cargo_vcs_info.json"

	tar -C "$sources" --format=gnu --sort=name --mtime="@$commit_time" --owner=0 --group=0 --numeric-owner \
		--mode=a=rX,u+w,a-s -cf - "$name" | gzip --no-name >"$sources/$name.tar.gz"
	run_rpmbuild srpm "$tree" -bs --define 'dist %{nil}'
	add_results "$sources/$name.tar.gz" "$work"/srpm/SRPMS/*.src.rpm
}

# The source archive has only what is committed, and the packages of a release must match it.
check_all_is_committed() {
	[[ -e .git ]] || { echo "$0: \`$kind\` needs a git clone" >&2; exit 1; }
	[[ -n $(git status --porcelain) ]] || return 0
	if [[ $kind == release && $profile != dev ]] || ! git diff --quiet HEAD -- Cargo.toml; then
		echo "$0: cannot build \`$kind\` with uncommitted changes; commit them, or run git stash -u" >&2
		exit 1
	fi
	echo "$0: warning: the source archive omits the uncommitted changes" >&2
}

print_installation() { # COMMAND
	of() { printf './%s ' "${results[@]}" | grep -o "\./$1[-_][0-9][^ ]*"; }
	cat >&2 <<END

As root, in $out:
  the HSM node:    $1 $(of coordinatool) $(of coordinatool-client)
  each mover:      $1 $(of coordinatool-mover)
  policy engine:   $1 $(of coordinatool-policy) $(of coordinatool-client)
  other copytools: $1 $(of coordinatool-lib)
  Lustre servers:  $1 $(of coordinatool-agent)    (high availability, metrics)
  the web UI host: $1 $(of coordinatool-web)
END
}

case $kind in
programs)
	build_programs
	exit
	;;
deb | rpm)
	build_programs
	"pack_$kind"
	;;
source)
	check_all_is_committed
	pack_source
	;;
release)
	check_all_is_committed
	pack_source
	build_programs
	pack_deb
	pack_rpm
	(cd "$out" && sha256sum "${results[@]}" >SHA256SUMS)
	results+=(SHA256SUMS)
	;;
esac

printf '%s\n' "${results[@]/#/$out/}"
case $kind in
deb) print_installation "apt install" ;;
rpm) print_installation "dnf install" ;;
esac
