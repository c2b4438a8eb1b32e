#!/bin/bash
# Installs what was built, or removes it again: the packages use it, and so can you.
#
#   packaging/install.sh [--from DIR] [--part daemon|client|lib|agent|halo|web]... [--uninstall]
#
# --from DIR   where cargo put the programs (default: target/dist)
# --part NAME  only this part (repeatable; default: all)
# --uninstall  removes what it installs with the same environment; configuration and state (/var/lib/coordinatool) stay
#
# Environment, with defaults: DESTDIR (none), PREFIX=/usr, UNITDIR=$PREFIX/lib/systemd/system, SYSCONFDIR=/etc, and, as this
# distribution's loader and shells look for them, LIBDIR (the movers' library), ZSHDIR and FISHDIR (completions).
# Configuration files that exist are left as they are.
set -euo pipefail
here=$(cd "$(dirname "$0")/.." && pwd)

from=$here/target/dist parts=() uninstall=
while (($#)); do
	case $1 in
	--from) from=${2:?--from needs a directory}; shift 2 ;;
	--part) parts+=("${2:?--part needs a name}"); shift 2 ;;
	--uninstall) uninstall=1; shift ;;
	-h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
	*) echo "$0: what is \`$1\`? (--help tells)" >&2; exit 2 ;;
	esac
done
((${#parts[@]})) || parts=(daemon client lib agent halo web)
if [[ -z $uninstall && ! -d $from ]]; then
	echo "$0: $from is not there: build first (cargo build --profile dist), or say --from" >&2
	exit 1
fi
from=$(realpath -m "$from")
# What is given by pattern below is in the tree, from wherever this is run.
cd "$here"

PATH=$PATH:/usr/sbin:/sbin # ldconfig
PREFIX=${PREFIX:-/usr}
UNITDIR=${UNITDIR:-$PREFIX/lib/systemd/system}
SYSCONFDIR=${SYSCONFDIR:-/etc}
if [[ -z ${LIBDIR:-} ]]; then
	# Beside the C library: /lib/x86_64-linux-gnu on Debian, /lib64 on RHEL. Below PREFIX only if the loader looks there.
	libc=$(ldd "$BASH" | sed -n 's|.*=> \(/usr\)\{0,1\}\(/.*\)/libc\.so.*|\2|p')
	LIBDIR=$PREFIX$libc
	ldconfig -NXv 2>&1 | grep -E "(^| )$LIBDIR:" >/dev/null || LIBDIR=/usr$libc
fi
if [[ -z ${ZSHDIR:-} ]]; then
	# Debian's zsh leaves site-functions to /usr/local.
	ZSHDIR=$PREFIX/share/zsh/site-functions
	[[ $PREFIX != /usr || ! -e /etc/debian_version ]] || ZSHDIR=$PREFIX/share/zsh/vendor-completions
fi
if [[ -z ${FISHDIR:-} ]]; then
	# fish reads no vendor's directory but that below its own prefix.
	FISHDIR=$SYSCONFDIR/fish/completions
	[[ $PREFIX != /usr ]] || FISHDIR=$PREFIX/share/fish/vendor_completions.d
fi
root=${DESTDIR:-}

put() { # FILE DESTINATION [MODE]
	if [[ $uninstall ]]; then rm -f "$root$2"; else install -D -m "${3:-644}" "$1" "$root$2"; fi
}
program() { put "$from/$1" "$PREFIX/bin/$1" 755; }
page() { put "docs/man/$1" "$PREFIX/share/man/man${1##*.}/$1"; }
unit() { put <(sed "s|/usr/bin/coordinatool|$PREFIX/bin/coordinatool|" "systemd/$1") "$UNITDIR/$1"; }
config() { # FROM TO: never over an administrator's own
	[[ $uninstall || -e $root$SYSCONFDIR/$2 ]] || put "conf/$1" "$SYSCONFDIR/$2"
}
doc() { # PACKAGE FILE...
	local dir=$PREFIX/share/doc/$1 file
	shift
	if [[ $uninstall ]]; then
		rm -rf "$root$dir"
		return
	fi
	for file in "$@"; do put "$file" "$dir/${file##*/}"; done
}
completions() { # PROGRAM ARGUMENT...
	local name=$1 shell
	local -A to=(
		[bash]=$PREFIX/share/bash-completion/completions/$name
		[zsh]=$ZSHDIR/_$name
		[fish]=$FISHDIR/$name.fish
	)
	shift
	for shell in "${!to[@]}"; do
		put <([[ $uninstall ]] || "$from/coordinatool-client" ha completion "$shell" "$@") "${to[$shell]}"
	done
}
idle() { # UNIT...: what runs is not taken away
	[[ $uninstall && -z $root && -d /run/systemd/system ]] || return 0
	local running
	running=$(systemctl list-units --plain --no-legend --state=active,activating "$@" | cut -d ' ' -f 1 | xargs)
	[[ -z $running ]] || {
		echo "$0: still running; first: systemctl disable --now $running" >&2
		exit 1
	}
}

for part in "${parts[@]}"; do
	case $part in
	daemon)
		idle coordinatool.service 'coordinatool@*' coordinatool-ha.service
		program coordinatool
		# The C version's name.
		if [[ $uninstall ]]; then rm -f "$root$PREFIX/bin/lhsmd_coordinatool"; else ln -sfn coordinatool "$root$PREFIX/bin/lhsmd_coordinatool"; fi
		unit coordinatool@.service
		unit coordinatool.service
		unit coordinatool-ha.service
		page coordinatool.8
		page coordinatool.conf.5
		page coordinatool-ha.yaml.5
		config coordinatool.conf coordinatool.conf
		config coordinatool.sysconfig sysconfig/coordinatool
		[[ $uninstall || -d $root$SYSCONFDIR/coordinatool/ha.d ]] || install -d "$root$SYSCONFDIR/coordinatool/ha.d"
		doc coordinatool README.md CHANGELOG.md LICENSE-MIT LICENSE-APACHE conf/ha.yaml conf/ha.d/*.sample docs/*.md
		;;
	client)
		program coordinatool-client
		page coordinatool-client.1
		page coordinatool-client-ha.1
		completions coordinatool-client
		doc coordinatool-client LICENSE-MIT LICENSE-APACHE
		;;
	lib)
		idle 'coordinatool-mover@*'
		put "$from/libcoordinatool_client.so" "$LIBDIR/libcoordinatool_client.so" 755
		unit coordinatool-mover@.service
		page libcoordinatool_client.7
		config coordinatool-mover.sysconfig sysconfig/coordinatool-mover
		doc coordinatool-lib LICENSE-MIT LICENSE-APACHE
		;;
	agent)
		idle coordinatool-agent.service coordinatool-observer.service
		program coordinatool-agent
		program coordinatool-observer
		unit coordinatool-agent.service
		# Where all resource agents are, whatever the prefix.
		for kind in systemd exec lnet; do
			put "conf/ocf/$kind" "/usr/lib/ocf/resource.d/coordinatool/$kind" 755
		done
		put conf/ocf/attrd_updater /usr/lib/ocf/lib/coordinatool/attrd_updater 755
		unit coordinatool-observer.service
		page coordinatool-agent.8
		page coordinatool-observer.8
		doc coordinatool-agent LICENSE-MIT LICENSE-APACHE
		;;
	halo)
		program halo
		page halo.1
		completions halo --halo
		doc coordinatool-halo LICENSE-MIT LICENSE-APACHE
		;;
	web)
		idle coordinatool-web.service
		program coordinatool-web
		unit coordinatool-web.service
		page coordinatool-web.8
		config web.conf coordinatool-web/web.conf
		put systemd/coordinatool-web.sysusers "$PREFIX/lib/sysusers.d/coordinatool-web.conf"
		[[ $root || $uninstall ]] || systemd-sysusers "$PREFIX/lib/sysusers.d/coordinatool-web.conf" ||
			echo "$0: add the user coordinatool-web before you start the page" >&2
		doc coordinatool-web docs/web.md docs/web-access.md conf/grafana/lustre.json LICENSE-MIT LICENSE-APACHE
		;;
	*) echo "$0: there is no part \`$part\` (--help tells)" >&2; exit 2 ;;
	esac
done

[[ -z $root ]] || exit 0
[[ ! -d /run/systemd/system ]] || systemctl daemon-reload
if [[ " ${parts[*]} " == *" lib "* ]]; then
	ldconfig
	if [[ -z $uninstall ]] && ! LD_PRELOAD=libcoordinatool_client.so grep -q libcoordinatool_client /proc/self/maps 2>/dev/null; then
		echo "$0: the loader does not look into $LIBDIR: add it to /etc/ld.so.conf.d, or copytools ignore LD_PRELOAD" >&2
		exit 1
	fi
fi
