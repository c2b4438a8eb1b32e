#!/bin/bash
# Builds the packages from the source tree, unpacks them, and runs their programs. It does not install them.
#
#     tests/packages.sh [deb|rpm]...     default: both
#
# The packages remain in target/packages-dev/deb (used by tests/fresh_host.sh) and target/packages-dev/rpm. As
# root on Debian, the script first installs the build tools that it needs.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/install_packages.sh

kinds=("$@")
((${#kinds[@]})) || kinds=(deb rpm)
need=(systemd-analyze:systemd)
for kind in "${kinds[@]}"; do
	case $kind in
	deb) need+=(dh:debhelper dpkg-buildpackage:dpkg-dev) ;;
	rpm) need+=(rpmbuild:rpm cpio:cpio) ;;
	*) echo "$0: unknown package format \`$kind\`; use deb or rpm" >&2; exit 2 ;;
	esac
done
install_programs "${need[@]}"

tests/units.sh

work=$PWD/target/packages-dev
rm -rf "$work"
fail() { echo "$kind: $*" >&2; exit 1; }

for kind in "${kinds[@]}"; do
	packaging/build.sh "$kind" --profile dev --out "$work/$kind" >/dev/null
	root=$work/$kind/root
	mkdir "$root"
	for package in "$work/$kind"/*."$kind"; do
		if [[ $kind == deb ]]; then
			dpkg-deb -x "$package" "$root"
		else
			(cd "$root" && rpm2cpio "$package" | cpio -idm --quiet)
		fi
	done
	[[ $(find "$work/$kind" -maxdepth 1 -name "*.$kind" | wc -l) == 8 ]] || fail "there should be eight packages"

	for program in coordinatool coordinatool-client ctool coordinatool-mover coordinatool-policy coordinatool-agent coordinatool-observer coordinatool-web halo; do
		"$root/usr/bin/$program" --version >/dev/null || fail "$program does not run"
	done
	[[ $("$root/usr/bin/lhsmd_coordinatool" --version) == "$("$root/usr/bin/coordinatool" --version)" ]] ||
		fail "lhsmd_coordinatool is not the daemon"
	COORDINATOOL_CONF=$root/usr/share/coordinatool/coordinatool.conf "$root/usr/bin/coordinatool" --lustre none --fsname testfs0 --check-config \
		>/dev/null || fail "the sample configuration is rejected"
	"$root/usr/bin/ctool" policy check "$root/usr/share/doc/coordinatool-policy/policy.yaml" >/dev/null ||
		fail "the sample policy is rejected"
	cmp -s docs/users.md "$root/usr/share/doc/coordinatool-client/users.md" || fail "the client lacks the guide for users"
	library=$(find "$root/usr" -name libcoordinatool_client.so)
	{ [[ -n $library ]] && LD_PRELOAD=$library /bin/true; } || fail "cannot load the preload library"

	for program in "$root"/usr/bin/* "$library"; do
		sections=$(readelf -S "$program")
		[[ $sections != *.debug_info* && $sections == *.symtab* ]] ||
			fail "${program##*/} should have a symbol table and no debug information"
	done

	# Verify every unit and the program that it starts, using a mock mount unit. Then check that all man pages
	# and units are installed.
	mkdir "$work/$kind/units"
	printf '[Mount]\nWhat=lustre\nWhere=/mnt/lustre\n' >"$work/$kind/units/mnt-lustre.mount"
	for unit in "$root"/usr/lib/systemd/system/*.service; do
		sed "s|/usr/bin/coordinatool|$root&|" "$unit" >"$work/$kind/units/${unit##*/}"
		unit=${unit##*/}
		SYSTEMD_UNIT_PATH=$work/$kind/units: systemd-analyze --man=no verify "${unit/@/@mnt-lustre}" || fail "systemd-analyze rejects $unit"
	done
	for page in docs/reference/man/*; do
		ls "$root/usr/share/man/man${page##*.}/${page##*/}"* >/dev/null || fail "${page##*/} is not installed"
	done
	for unit in systemd/*.{service,target}; do
		[[ -f $root/usr/lib/systemd/system/${unit##*/} ]] || fail "${unit##*/} is not installed"
	done
	for file in conf/firewalld/*; do
		cmp -s "$file" "$root/usr/lib/firewalld/services/${file##*/}" || fail "$file is not installed"
	done
	for file in conf/prometheus/* conf/grafana/*; do
		cmp -s "$file" "$root/usr/share/coordinatool-client/${file#conf/}" || fail "$file is not installed"
	done
	bash -n "$root/usr/share/bash-completion/completions/coordinatool-client" || fail "the bash completion has a syntax error"
	zsh=site-functions
	[[ $kind == rpm ]] || zsh=vendor-completions # Debian's zsh uses this directory
	[[ -s $root/usr/share/zsh/$zsh/_coordinatool-client ]] || fail "the zsh completion is not installed"
	if [[ $kind == rpm ]]; then
		# The C version is numbered from 0.4. Without the epoch, rpm would consider this package older.
		[[ $(rpm -qp --qf '%{EPOCH}' "$work"/rpm/coordinatool-lib-*.rpm) == 1 ]] || fail "the epoch is missing"
	fi
	echo "$kind: eight packages built, unpacked and tested"
done
