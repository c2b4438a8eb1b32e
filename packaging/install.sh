#!/bin/bash
# Installs or removes the built programs. The packages use this script, and you can also run it directly.
#
#     packaging/install.sh [--from DIR] [--part daemon|client|mover|policy|lib|agent|halo|web]... [--uninstall]
#
#     --from DIR   directory of the built programs (default: target/dist)
#     --part NAME  install only this part (repeatable; default: all)
#     --uninstall  remove the files that the same environment installs; configuration and state (/var/lib/coordinatool) stay
#
# Environment variables and their defaults: DESTDIR (none), PREFIX=/usr, UNITDIR=$PREFIX/lib/systemd/system,
# SYSCONFDIR=/etc. LIBDIR (for the mover library), ZSHDIR and FISHDIR (for completions) default to the
# directories that this distribution's loader and shells search. Existing configuration files are never
# overwritten.
set -euo pipefail
here=$(cd "$(dirname "$0")/.." && pwd)

from=$here/target/dist parts=() uninstall=
while (($#)); do
	case $1 in
	--from) from=${2:?--from needs a directory}; shift 2 ;;
	--part) parts+=("${2:?--part needs a name}"); shift 2 ;;
	--uninstall) uninstall=1; shift ;;
	-h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
	*) echo "$0: unknown argument \`$1\`; see --help" >&2; exit 2 ;;
	esac
done
((${#parts[@]})) || parts=(daemon client mover policy lib agent halo web)
if [[ -z $uninstall && ! -d $from ]]; then
	echo "$0: $from does not exist; run packaging/build.sh programs first, or pass --from DIR" >&2
	exit 1
fi
from=$(realpath -m "$from")
# The globs below are relative to the source tree.
cd "$here"

PATH=$PATH:/usr/sbin:/sbin # ldconfig
PREFIX=${PREFIX:-/usr}
UNITDIR=${UNITDIR:-$PREFIX/lib/systemd/system}
SYSCONFDIR=${SYSCONFDIR:-/etc}
if [[ -z ${LIBDIR:-} ]]; then
	# Use the C library's directory: /lib/x86_64-linux-gnu on Debian, /lib64 on RHEL. Use its counterpart below
	# PREFIX only if the loader searches there.
	libc=$(ldd "$BASH" | sed -n 's|.*=> \(/usr\)\{0,1\}\(/.*\)/libc\.so.*|\2|p')
	LIBDIR=$PREFIX$libc
	ldconfig -NXv 2>&1 | grep -E "(^| )$LIBDIR:" >/dev/null || LIBDIR=/usr$libc
fi
if [[ -z ${ZSHDIR:-} ]]; then
	# Debian's zsh searches site-functions only below /usr/local.
	ZSHDIR=$PREFIX/share/zsh/site-functions
	[[ $PREFIX != /usr || ! -e /etc/debian_version ]] || ZSHDIR=$PREFIX/share/zsh/vendor-completions
fi
if [[ -z ${FISHDIR:-} ]]; then
	# fish searches vendor_completions.d only below its own prefix.
	FISHDIR=$SYSCONFDIR/fish/completions
	[[ $PREFIX != /usr ]] || FISHDIR=$PREFIX/share/fish/vendor_completions.d
fi
root=${DESTDIR:-}

put() { # FILE DESTINATION [MODE]
	if [[ $uninstall ]]; then rm -f "$root$2"; else install -D -m "${3:-644}" "$1" "$root$2"; fi
}
program() { put "$from/$1" "$PREFIX/bin/$1" 755; }
alias_of() { # PROGRAM NAME
	if [[ $uninstall ]]; then rm -f "$root$PREFIX/bin/$2"; else ln -sfn "$1" "$root$PREFIX/bin/$2"; fi
}
page() { put "docs/reference/man/$1" "$PREFIX/share/man/man${1##*.}/$1"; }
unit() { put <(sed "s|/usr/bin/coordinatool|$PREFIX/bin/coordinatool|" "systemd/$1") "$UNITDIR/$1"; }
firewall() { # SERVICE...; firewalld searches only this directory, regardless of PREFIX
	local name
	for name in "$@"; do put "conf/firewalld/coordinatool-$name.xml" "/usr/lib/firewalld/services/coordinatool-$name.xml"; done
}
config() { # FROM TO; never overwrites an existing file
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
manual() { # PACKAGE DIRECTORY; keeps the subdirectories, so that links between the pages work. `doc` removes them.
	local file
	[[ -z $uninstall ]] || return 0
	while IFS= read -r file; do
		put "$file" "$PREFIX/share/doc/$1/$file"
	done < <(find "$2" -name '*.md')
}
completions() { # PROGRAM
	local name=$1 shell
	local -A to=(
		[bash]=$PREFIX/share/bash-completion/completions/$name
		[zsh]=$ZSHDIR/_$name
		[fish]=$FISHDIR/$name.fish
	)
	for shell in "${!to[@]}"; do
		put <([[ $uninstall ]] || "$from/coordinatool-client" completion "$shell" --program "$name") "${to[$shell]}"
	done
}
idle() { # UNIT...; fails an uninstallation while one of the units is running
	[[ $uninstall && -z $root && -d /run/systemd/system ]] || return 0
	local running
	running=$(systemctl list-units --plain --no-legend --state=active,activating "$@" | cut -d ' ' -f 1 | xargs)
	[[ -z $running ]] || {
		echo "$0: cannot uninstall while units are running; first run: systemctl disable --now $running" >&2
		exit 1
	}
}

for part in "${parts[@]}"; do
	case $part in
	daemon)
		idle coordinatool.service 'coordinatool@*' coordinatool-ha.service
		program coordinatool
		# The name of the C version's daemon.
		alias_of coordinatool lhsmd_coordinatool
		unit coordinatool@.service
		unit coordinatool.service
		unit coordinatool-ha.service
		firewall hsm hsm-plain hsm-users ha
		page coordinatool.8
		page coordinatool.conf.5
		page coordinatool-ha.yaml.5
		config coordinatool.conf coordinatool.conf
		config coordinatool.sysconfig sysconfig/coordinatool
		[[ $uninstall || -d $root$SYSCONFDIR/coordinatool/ha.d ]] || install -d "$root$SYSCONFDIR/coordinatool/ha.d"
		doc coordinatool README.md CHANGELOG.md LICENSE-MIT LICENSE-APACHE conf/ha.yaml conf/ha.d/*.sample
		manual coordinatool docs
		;;
	client)
		idle 'coordinatool-mount@*'
		program coordinatool-client
		unit coordinatool-mount@.service
		alias_of coordinatool-client ctool
		page ctool.1
		page coordinatool-site.yaml.5
		page coordinatool-client.1
		page coordinatool-client-ha.1
		completions ctool
		completions coordinatool-client
		for file in prometheus/alerts.yml prometheus/web-alerts.yml prometheus/prometheus.yml grafana/lustre.json; do
			put "conf/$file" "$PREFIX/share/coordinatool-client/$file"
		done
		doc coordinatool-client docs/users.md LICENSE-MIT LICENSE-APACHE
		;;
	mover)
		idle 'coordinatool-native-mover@*'
		program coordinatool-mover
		unit coordinatool-native-mover@.service
		page coordinatool-mover.8
		doc coordinatool-mover LICENSE-MIT LICENSE-APACHE
		manual coordinatool-mover docs
		;;
	policy)
		idle coordinatool-policy.service 'coordinatool-policy@*'
		program coordinatool-policy
		unit coordinatool-policy.service
		unit coordinatool-policy@.service
		firewall policy policy-users
		page coordinatool-policy.8
		page coordinatool-policy.yaml.5
		[[ $uninstall || -d $root$SYSCONFDIR/coordinatool ]] || install -d "$root$SYSCONFDIR/coordinatool"
		# The sample is not installed as the configuration, because its rules would act.
		doc coordinatool-policy conf/policy.yaml conf/policy-scratch.yaml LICENSE-MIT LICENSE-APACHE
		manual coordinatool-policy docs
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
		unit coordinatool-agent-mounts.target
		# Resource agents must be below the OCF root, regardless of PREFIX.
		for kind in systemd exec lnet; do
			put "conf/ocf/$kind" "/usr/lib/ocf/resource.d/coordinatool/$kind" 755
		done
		put conf/ocf/attrd_updater /usr/lib/ocf/lib/coordinatool/attrd_updater 755
		unit coordinatool-observer.service
		firewall agent observer
		page coordinatool-agent.8
		page coordinatool-observer.8
		doc coordinatool-agent LICENSE-MIT LICENSE-APACHE
		;;
	halo)
		program halo
		page halo.1
		completions halo
		doc coordinatool-halo LICENSE-MIT LICENSE-APACHE
		;;
	web)
		idle coordinatool-web.service
		program coordinatool-web
		unit coordinatool-web.service
		firewall web
		page coordinatool-web.8
		config web.conf coordinatool-web/web.conf
		put systemd/coordinatool-web.sysusers "$PREFIX/lib/sysusers.d/coordinatool-web.conf"
		[[ $root || $uninstall ]] || systemd-sysusers "$PREFIX/lib/sysusers.d/coordinatool-web.conf" ||
			echo "$0: cannot create the user coordinatool-web; add it before you start the web UI" >&2
		doc coordinatool-web conf/grafana/lustre.json LICENSE-MIT LICENSE-APACHE
		manual coordinatool-web docs
		;;
	*) echo "$0: unknown part \`$part\`; see --help" >&2; exit 2 ;;
	esac
done

[[ -z $root ]] || exit 0
# An earlier version may have enabled an instance with fewer links than its unit now asks for.
for link in /etc/systemd/system/multi-user.target.wants/coordinatool*@?*.service; do
	[[ $uninstall || ! -e $link ]] || systemctl --quiet --no-reload enable "${link##*/}"
done
[[ ! -d /run/systemd/system ]] || systemctl daemon-reload
if [[ " ${parts[*]} " == *" lib "* ]]; then
	ldconfig
	if [[ -z $uninstall ]] && ! LD_PRELOAD=libcoordinatool_client.so grep -q libcoordinatool_client /proc/self/maps 2>/dev/null; then
		echo "$0: the dynamic loader does not search $LIBDIR, so copytools would ignore LD_PRELOAD; add the directory to /etc/ld.so.conf.d" >&2
		exit 1
	fi
fi
