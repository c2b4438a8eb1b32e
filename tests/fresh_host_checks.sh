#!/bin/bash
# Runs inside the container of tests/fresh_host.sh, after the README's commands. Checks the systemd units, the
# permissions, and the configuration files that an installation leaves.
set -euo pipefail
cd /root/packages

fail() { echo "$*" >&2; exit 1; }
within() { # SECONDS COMMAND...: retries the command until it succeeds
	local end=$((SECONDS + $1))
	shift
	until "$@" &>/dev/null; do
		((SECONDS < end)) || fail "timed out waiting for: $*"
		sleep 0.2
	done
}
daemon=coordinatool@mnt-lustre mover=coordinatool-mover@mnt-lustre native=coordinatool-native-mover@mnt-lustre

# The client package installs ctool with its man page and shell completions.
ctool --version >/dev/null || fail "ctool is not installed"
within 30 ctool status
compgen -G '/usr/share/man/man1/ctool.1*' >/dev/null || fail "the man page of ctool is not installed"
bash -c '. /usr/share/bash-completion/completions/ctool && complete -p ctool' >/dev/null ||
	fail "the bash completion of ctool is not installed or does not load"
for completion in zsh/vendor-completions/_ctool fish/vendor_completions.d/ctool.fish; do
	[[ -s /usr/share/$completion ]] || fail "/usr/share/$completion is not installed"
done

# Restored files have their original content, even if the daemon restarts between release and restore.
mkdir /mnt/lustre/files
for name in a b c; do seq 1000 | sed "s/^/$name /" >/mnt/lustre/files/$name; done
sha256sum /mnt/lustre/files/* >sums
lfs hsm_archive /mnt/lustre/files/*
within 60 lfs hsm_release /mnt/lustre/files/*
registered=$(lustre-sim calls | grep -c CT_START)
systemctl restart $daemon
# Check immediately, because the new daemon renews an inherited registration after ten seconds.
[[ $(lustre-sim calls | grep -c CT_START) == "$registered" ]] || fail "the registration was not handed over at the restart"
for name in a b c; do lustre-sim read /mnt/lustre/files/$name | cmp - <(seq 1000 | sed "s/^/$name /"); done
sha256sum --quiet -c sums
systemctl reload $daemon

# Only root on this host may lock the daemon.
coordinatool-client --lock
coordinatool-client --unlock
[[ $(coordinatool-client -H localhost --lock 2>&1) == *"not permitted"* ]] || fail "a client on the plain TCP port may lock the daemon"

# Switch from coordinatool-mover to an unmodified copytool, as the README describes.
systemctl disable --now $native
[[ $(systemctl is-active $native) == inactive ]] || fail "coordinatool-mover did not stop cleanly"
dpkg -i deb/coordinatool-lib_*.deb >/dev/null
echo 'COPYTOOL=lhsmtool_posix --hsm-root /archive --archive 1' >>/etc/sysconfig/coordinatool-mover
systemctl enable --now $mover
echo other >/mnt/lustre/other
lfs hsm_archive /mnt/lustre/other
within 60 lfs hsm_release /mnt/lustre/other
[[ $(lustre-sim read /mnt/lustre/other) == other ]] || fail "the unmodified copytool did not restore a file"

# A mover stops cleanly, and does not start without its library.
systemctl stop $mover
[[ $(systemctl is-active $mover) == inactive ]] || fail "the mover did not stop cleanly"
library=$(dpkg -L coordinatool-lib | grep '\.so$')
mv "$library" .
! systemctl start $mover || fail "the mover started without its library"
mv "${library##*/}" "$library"
within 30 systemctl is-active $mover # systemd restarts it

# Run two movers for one mount, as described in libcoordinatool_client(7).
cp /usr/lib/systemd/system/coordinatool-mover@.service /etc/systemd/system/coordinatool-mover2@.service
echo COORDINATOOL_CLIENT_ID=second >/etc/sysconfig/coordinatool-mover2.mnt-lustre
systemctl start coordinatool-mover2@mnt-lustre
second() { coordinatool-client | grep '"client_id": "second"'; }
within 30 second
systemctl stop coordinatool-mover2@mnt-lustre $mover $daemon

# High availability: the manager starts a resource through the agent, and the resource survives a restart of
# both.
dpkg -i deb/coordinatool-agent_*.deb >/dev/null
coordinatool-client ha ca init --name test >/dev/null
coordinatool-client ha ca issue manager --role manager >/dev/null
coordinatool-client ha ca issue fresh-host >/dev/null
cp -r /etc/coordinatool/ca /etc/coordinatool/tls
mkdir -p /usr/lib/ocf/resource.d/test
cat >/usr/lib/ocf/resource.d/test/Sleeper <<'END'
#!/bin/sh
pid=/run/sleeper.pid
runs() { kill -0 "$(cat $pid)" 2>/dev/null; }
case $1 in
start) runs || { setsid sleep infinity >/dev/null 2>&1 & echo $! >$pid; } ;;
stop) runs && kill "$(cat $pid)"; rm -f $pid ;;
monitor) runs || exit 7 ;;
meta-data) echo '<resource-agent name="Sleeper"><actions><action name="monitor" timeout="20s" interval="1s"/></actions></resource-agent>' ;;
esac
END
chmod +x /usr/lib/ocf/resource.d/test/Sleeper
cat >/etc/coordinatool/ha.yaml <<'END'
cluster: {name: test, manage: true}
hosts: [{hostname: fresh-host}]
resources:
- {name: sleeper, kind: test/Sleeper, parameters: {}, dependents: []}
- {name: unit, kind: 'systemd:gateway', dependents: [job]}
- {name: job, kind: exec, parameters: {command: 'echo $$ $(id -un); exec sleep 600', user: nobody}}
resource_groups: [{root: sleeper, home_host: fresh-host}]
clones: [{root: unit}]
END
printf '[Service]\nExecStart=/bin/sleep 600\n' >/run/systemd/system/gateway.service
systemctl daemon-reload
systemctl start coordinatool-agent coordinatool-ha
runs() { [[ $(coordinatool-client ha status | grep -cE '^ *(sleeper|job@fresh-host) .* running') == 2 ]]; }
within 60 runs
sleeper=$(cat /run/sleeper.pid)
systemctl restart coordinatool-agent coordinatool-ha
within 60 runs
{ kill -0 "$sleeper" && [[ $(cat /run/sleeper.pid) == "$sleeper" ]]; } || fail "restarting the agent disturbed a running resource"
job_output() { journalctl -q -o cat -t job@fresh-host | grep ' nobody$'; }
within 30 job_output
read -r job _ < <(job_output)
{ kill -0 "$job" && systemctl -q is-active gateway; } || fail "the systemd unit or the exec resource is not running"
coordinatool-client ha stop unit >/dev/null
within 30 test ! -e "/proc/$job"
! systemctl -q is-active gateway || fail "the unit was not stopped"
systemctl stop coordinatool-agent coordinatool-ha

# The observer collects and serves metrics.
systemctl start coordinatool-observer
serves_metrics() {
	exec 3<>/dev/tcp/127.0.0.1/32221
	printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
	grep 'coordinatool_observer_age_seconds{source="storage"}' <&3
}
within 30 serves_metrics

# The web UI queries the observer. It runs as its own user and must be able to read accounts that root
# created.
dpkg -i deb/coordinatool-web_*.deb >/dev/null
echo 'observe: localhost' >>/etc/coordinatool-web/web.conf
echo correct horse | coordinatool-web user add anna --role administrator
systemctl start coordinatool-web
token=$(coordinatool web user add cron --token)
page() { curl -fsS --noproxy '*' --cacert /var/lib/coordinatool-web/tls/ca.crt "${@:2}" "https://localhost:8043$1"; }
page /login -d 'name=anna&password=correct+horse' || fail "cannot log in to the web UI"
shows_this_host() { page /servers --oauth2-bearer "$token" | grep 'Lustre is not loaded'; }
within 60 shows_this_host
systemctl stop coordinatool-web coordinatool-observer
dpkg --purge coordinatool-web >/dev/null

# A package installs its own configuration file only if none exists.
conf=/etc/coordinatool.conf
grep -qx 'plain_role mover' $conf || fail "a first installation does not set plain_role mover"
dpkg --purge coordinatool >/dev/null
[[ ! -e $conf ]] || fail "purging leaves the configuration"

# Build packages like those of an earlier version or the C version, which mark the file as a configuration
# file.
mkdir -p old/DEBIAN old/etc
echo '#plain_role admin' >old$conf
printf '%s\n' 'Package: coordinatool' 'Version: 0.0.1' 'Architecture: all' 'Maintainer: nobody' 'Description: old' >old/DEBIAN/control
echo $conf >old/DEBIAN/conffiles
dpkg-deb --build old old.deb >/dev/null
cat >old.spec <<END
Name: coordinatool
Version: 0.4
Release: 1
Summary: old
License: none
%description
%install
install -D -m 644 $PWD/old$conf %{buildroot}$conf
%files
%config(noreplace) $conf
END
rpmbuild -bb --define "_topdir $PWD/build" old.spec &>/dev/null
mv build/RPMS/*/*.rpm old.rpm

dpkg_install() { dpkg --force-unsafe-io -i "$1" >/dev/null; }
dpkg_remove() { dpkg --purge coordinatool >/dev/null; }
rpm_install() { rpm -U --nodeps "$1" 2>/dev/null; }
rpm_remove() { rpm -e coordinatool 2>/dev/null && rm $conf; }
kept() { # HOW PACKAGE CONTENT
	"$1_install" "$2"
	[[ $(cat $conf) == "$3" ]] || fail "$1 does not keep \`$3\` in the configuration"
	"$1_remove"
}
for how in "dpkg deb/coordinatool_*.deb old.deb" "rpm rpm/coordinatool-[0-9]*.rpm old.rpm"; do
	# shellcheck disable=SC2086,SC2116 # Expands the patterns.
	read -r how ours old <<<"$(echo $how)"
	"${how}_install" "$ours"
	grep -qx 'plain_role mover' $conf || fail "$how: a first installation does not set plain_role mover"
	"${how}_remove"
	"${how}_install" "$old"
	kept "$how" "$ours" '#plain_role admin'
	"${how}_install" "$old"
	echo 'host hsm1' >$conf
	kept "$how" "$ours" 'host hsm1'
	echo 'port 5124' >$conf # without a package
	kept "$how" "$ours" 'port 5124'
done

# An upgrade leaves a service running, and adds the links that its unit now has. A removal stops it, and keeps
# the definitions that firewalld uses.
mount_link=/etc/systemd/system/mnt-lustre.mount.wants/$daemon.service
mkdir -p /etc/firewalld/zones
echo '<zone><service name="coordinatool-hsm"/></zone>' >/etc/firewalld/zones/public.xml
rpm_upgrade() { rpm -U --nodeps --replacepkgs "$1" 2>/dev/null; }
dpkg_upgrade() { dpkg_install "$1"; }
for how in "dpkg deb/coordinatool_*.deb" "rpm rpm/coordinatool-[0-9]*.rpm"; do
	# shellcheck disable=SC2086,SC2116 # Expands the pattern.
	read -r how ours <<<"$(echo $how)"
	"${how}_install" "$ours"
	rm -rf /etc/firewalld/services
	systemctl enable --now $daemon
	process=$(systemctl show -P MainPID $daemon)
	rm $mount_link
	"${how}_upgrade" "$ours"
	[[ $(systemctl show -P MainPID $daemon) == "$process" ]] || fail "$how: an upgrade has restarted the daemon"
	[[ -L $mount_link ]] || fail "$how: after an upgrade, the mount does not start the daemon"

	"${how}_remove"
	[[ ! -e /proc/$process ]] || fail "$how: the daemon runs after its removal"
	[[ -z $(find /etc/systemd/system -name "$daemon.service") ]] || fail "$how: the daemon is still enabled"
	[[ $(ls /etc/firewalld/services) == coordinatool-hsm.xml ]] || fail "$how: firewalld has lost a service"
done
rm -r /etc/firewalld

# Installation without packages, under /usr/local: the units start the installed programs, the loader finds
# the library, and --uninstall removes everything except the configuration.
dpkg --purge coordinatool-client coordinatool-mover coordinatool-lib coordinatool-agent >/dev/null
for package in deb/*.deb; do dpkg-deb -x "$package" built; done
cp "$(find built -name '*.so')" built/usr/bin
files() { find /etc /usr /var/lib ! -type d ! -path /etc/ld.so.cache | LC_ALL=C sort; }
files >before
export PREFIX=/usr/local
../tree/packaging/install.sh --from built/usr/bin
systemctl start $daemon
[[ $(readlink "/proc/$(systemctl show -P MainPID $daemon)/exe") == /usr/local/bin/coordinatool ]] || fail "the unit starts another program"
LD_PRELOAD=libcoordinatool_client.so grep -q '/usr/local/.*libcoordinatool_client' /proc/self/maps || fail "the loader does not find the library"
! ../tree/packaging/install.sh --uninstall || fail "--uninstall succeeded while the daemon was running"
systemctl stop $daemon
../tree/packaging/install.sh --uninstall
[[ $(files | diff before - | grep '^[<>]' | grep -v /var/lib/coordinatool | xargs) == "> /etc/coordinatool-web/web.conf > /etc/coordinatool.conf > /etc/sysconfig/coordinatool > /etc/sysconfig/coordinatool-mover" ]] ||
	fail "--uninstall must leave exactly the configuration files: $(files | diff before -)"
