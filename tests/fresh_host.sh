#!/bin/bash
# Tests the README's installation instructions on a fresh host: a minimal Debian 12 container that boots its
# own systemd, with the embedded Lustre in place of the kernel modules. Runs every block of README.md that is
# marked `sh host`, then the acceptance suite.
#
#     tests/fresh_host.sh [DIRECTORY [ARGUMENT...]]
#
# DIRECTORY holds the output of tests/packages.sh. Without it, the packages are built first. The arguments are
# passed on to the acceptance suite, for example the names of scenarios.
#
# Needs root. The container has its own mounts, processes, network and cgroup, so this machine is not changed.
# Debian's packages come from this machine's apt mirror and are cached in target/fresh-host.
set -euo pipefail
cd "$(dirname "$0")/.."

((EUID == 0)) || { echo "$0: needs root" >&2; exit 1; }
cache=$PWD/target/fresh-host
mkdir -p "$cache"
packages=${1:-target/packages-dev}
[[ ${1:-} ]] || tests/packages.sh
built=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug

debian=$cache/debian-12
if [[ ! -d $debian ]]; then
	echo "Downloading a minimal Debian 12 ..."
	if ! command -v debootstrap >/dev/null; then
		# debootstrap is a script, so unpacking the package is enough.
		(cd "$cache" && apt-get -qq download debootstrap && dpkg-deb -x debootstrap_*.deb .)
		export DEBOOTSTRAP_DIR=$cache/usr/share/debootstrap PATH=$PATH:$cache/usr/sbin
	fi
	# shellcheck disable=SC2016 # These are apt's placeholders.
	mirror=$(apt-get indextargets --format '$(CODENAME) $(REPO_URI)' | sed -n 's/^bookworm //p' | head -n 1)
	rm -rf "$debian.part"
	unshare --mount debootstrap --variant=minbase --include=systemd-sysv,rpm,curl,redis-tools bookworm "$debian.part" ${mirror:+"$mirror"} >"$cache/debootstrap.log" ||
		{ tail -n 20 "$cache/debootstrap.log" >&2; exit 1; }
	mv "$debian.part" "$debian"
fi

root=$(mktemp -d "$cache/root.XXXX")
unified=/sys/fs/cgroup/unified
[[ -d $unified ]] || unified=/sys/fs/cgroup
cgroup=$unified/${root##*/}
boot=
clean() {
	status=$?
	((status == 0)) || [[ -z $boot ]] || on_host journalctl --no-pager -o cat -u 'coordinatool*' -n 60 >&2 || :
	# Killing process 1 kills all processes of its namespace, which also releases the mounts.
	[[ -z $boot ]] || kill -KILL "$boot" || :
	wait
	[[ ! -d $cgroup ]] || find "$cgroup" -depth -type d -exec rmdir {} +
	rm -rf --one-file-system "$root"
}
trap clean EXIT
trap 'exit 130' INT TERM

cp -a "$debian/." "$root"
rm -f "$root/etc/resolv.conf"
echo fresh-host >"$root/etc/hostname"
# apt runs unattended, and recommended packages are not available in the container.
printf '%s;\n' 'APT::Get::Assume-Yes "true"' 'APT::Install-Recommends "false"' 'quiet "2"' >"$root/etc/apt/apt.conf.d/90unattended"
echo "127.0.0.1 localhost fresh-host" >"$root/etc/hosts"
mkdir "$root/root/tree" "$root/archive"
cp -r "$packages" "$root/root/packages"

# Install the embedded Lustre under the names of Lustre's own programs.
install "$built/lustre-sim" "$root/usr/sbin/lustre-sim"
ln -s lustre-sim "$root/usr/sbin/lctl"
ln -s ../sbin/lustre-sim "$root/usr/bin/lfs"
install "$built/lustre-sim-copytool" "$root/usr/sbin/lhsmtool_posix"
install "$built/liblustreapi.so" "$root/usr/lib/liblustreapi.so.1"
install "$built/lustre-sim-site" "$root/usr/sbin"
# Provide redis-server without its package, which would start it. In Debian, redis-server is this link.
ln -s redis-check-rdb "$root/usr/bin/redis-server"
mkdir "$root/mnt/lustre2"
echo "lustre /mnt/lustre tmpfs" >"$root/etc/fstab"
cat >"$root/etc/systemd/system/lustre-sim.service" <<'END'
[Unit]
RequiresMountsFor=/mnt/lustre
[Service]
ExecStart=/usr/sbin/lustre-sim serve --root /mnt/lustre --mount /mnt/lustre2
END
start() { # runs as process 1 of the container
	mount --bind "$root" "$root"
	cd "$root"
	mount -t proc proc proc
	# The container must not change this machine: make the kernel settings read-only here, and drop the
	# capabilities for the clock and for modules below.
	mount --bind proc/sys proc/sys
	mount -o remount,bind,ro proc/sys
	mount -t sysfs -o ro sysfs sys
	mount -t cgroup2 cgroup2 sys/fs/cgroup
	mount -t tmpfs -o mode=755 tmpfs run
	mount -t tmpfs -o mode=755 tmpfs dev
	mkdir dev/pts dev/shm
	mount -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
	ln -s pts/ptmx dev/ptmx
	ln -s /proc/self/fd dev/fd
	for device in null zero full random urandom tty; do
		touch "dev/$device"
		mount --bind "/dev/$device" "dev/$device"
	done
	mkdir -p old
	pivot_root . old
	umount -l old
	rmdir old
	exec setpriv --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog \
		env -i container=test PATH=/usr/sbin:/usr/bin /lib/systemd/systemd
}
on_host() {
	nsenter -t "$boot" -m -u -i -n -p -C -- \
		env -i HOME=/root PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LUSTRE_SIM_ROOT=/mnt/lustre "$@"
}
within() { # SECONDS COMMAND...: retries the command until it succeeds
	local end=$((SECONDS + $1))
	shift
	until "$@"; do
		((SECONDS < end)) || { echo "timed out waiting for: $*" >&2; return 1; }
		sleep 0.2
	done
}

echo "Starting the host ..."
mkdir "$cgroup"
export -f start
export root cgroup
# shellcheck disable=SC2016 # The inner shell expands it.
unshare --mount --uts --ipc --net --pid --fork --kill-child bash -euc \
	'echo 0 >"$cgroup/cgroup.procs"; exec unshare --cgroup bash -euc start' </dev/null &>"$cache/start.log" &
child() { boot=$(pgrep -P $!) && [[ $(readlink "/proc/$boot/exe") == */systemd ]]; }
within 30 child
up() { on_host systemctl is-system-running --wait 2>/dev/null | grep -q running; }
within 60 up
on_host systemctl start lustre-sim
# Preload the embedded Lustre's library into every program, in place of the kernel's Lustre client.
echo /usr/lib/liblustreapi.so.1 >"$root/etc/ld.so.preload"
served() { on_host lctl get_param mdt.*.hsm_control &>/dev/null; }
within 30 served

grep -qx '```sh host' README.md || { echo "README.md has no commands for a host (a block marked sh host)" >&2; exit 1; }
block="" inside=0
while IFS= read -r line; do
	if [[ $line == '```sh host' ]]; then
		inside=1 block=""
	elif [[ $line == '```' && $inside == 1 ]]; then
		inside=0
		printf '# %s' "$block"
		on_host timeout 120 bash -euo pipefail -c "cd /root/packages/deb; $block" </dev/null
	elif ((inside)); then
		block+="$line"$'\n'
	fi
done <README.md

echo "Running the checks that go beyond the README ..."
git ls-files -z packaging conf systemd docs tests/fresh_host_checks.sh tests/acceptance tests/ha_agents '*.md' 'LICENSE*' |
	tar --null --files-from=- -cf - | tar -xf - -C "$root/root/tree"
on_host timeout 300 bash /root/tree/tests/fresh_host_checks.sh </dev/null
echo "The README's installation works on a fresh host."

echo "Running the acceptance suite on the embedded Lustre ..."
on_host bash -c 'cd /root/packages/deb && dpkg -i coordinatool{,-client,-mover,-lib,-agent,-policy}_*.deb' >/dev/null
on_host timeout 1800 /root/tree/tests/acceptance/embedded/run.sh "${@:2}" </dev/null
