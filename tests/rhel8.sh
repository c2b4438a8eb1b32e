#!/bin/bash
# Checks that packages which are built with --for-rhel8 work with the C library of RHEL 8, glibc 2.28.
#
# The script checks the symbol versions of the packaged programs, and then runs the HSM demo and the HA demo with
# them and that library. The kernel is that of this host. As root on Debian, it first installs the tools that it needs.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/install_packages.sh

OLDEST_GLIBC=2.28
fail() { echo "rhel8: $*" >&2; exit 1; }

install_programs rpmbuild:rpm cpio:cpio patchelf:patchelf

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/rhel8
work=$target/test
rm -rf "$work"
mkdir -p "$work/root" "$work/programs"

CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false packaging/build.sh rpm --for-rhel8 --profile dev --out "$work" >/dev/null
for package in "$work"/*.rpm; do
	(cd "$work/root" && rpm2cpio "$package" | cpio -idm --quiet)
done
packaged=("$work"/root/usr/bin/* "$(find "$work/root" -name libcoordinatool_client.so)")

for file in "${packaged[@]}"; do
	newest=$(readelf --version-info "$file" | grep -o 'GLIBC_[0-9.]*[0-9]' | cut -d _ -f 2 | sort -V | tail -n 1)
	printf '%s\n' "$newest" "$OLDEST_GLIBC" | sort -CV || fail "${file##*/} needs glibc $newest"
done

# A demo starts the programs in its own directory. The embedded Lustre and the demos are not packaged.
cp "$target"/debug/{hsm-demo,ha-demo,lustre-sim,lustre-sim-copytool,liblustreapi.so} "${packaged[@]}" "$work/programs"

libraries=$target/sysroot/lib64
loader=$(echo "$libraries"/ld-linux*)
for program in "$work"/programs/*; do
	[[ $program != *.so ]] || continue
	patchelf --set-interpreter "$loader" --force-rpath --set-rpath "$libraries" "$program"

	loaded=$(LD_TRACE_LOADED_OBJECTS=1 "$program")
	[[ $loaded == *"$libraries/libc.so.6"* ]] || fail "${program##*/} does not load glibc $OLDEST_GLIBC: $loaded"
done

for demo in hsm-demo ha-demo; do
	"$work/programs/$demo" >"$work/$demo.log" 2>&1 || { cat "$work/$demo.log"; fail "$demo failed"; }
done
echo "rhel8: the packaged programs archive, restore and fail over with glibc $OLDEST_GLIBC"
