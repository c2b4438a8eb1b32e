#!/bin/bash
# Builds the root directory that all simulated hosts share: a minimal Debian 12, without coordinatool.
#
#     tests/site/image.sh DIRECTORY
#
# It needs root and mmdebstrap, and uses this machine's Debian mirror. An image from this same script is kept.
set -euo pipefail
image=$(realpath -m "$1")
version=$(sha256sum <"$0")
[[ $(cat "$image/etc/image-version" 2>/dev/null) != "$version" ]] || exit 0

packages=(
	systemd systemd-sysv dbus firewalld openssh-client openssh-server sudo netbase iproute2 procps
	redis-server redis-sentinel etcd-server
	python3-pexpect python3-pycurl # for fence_ipmilan
	curl faketime less nano openssl rsync sqlite3
)
# shellcheck disable=SC2016 # These are apt's placeholders.
mirror=$(apt-get indextargets --format '$(CODENAME) $(REPO_URI)' | sed -n 's/^bookworm //p' | head -n 1)

echo "Building the hosts' image in $image ..."
rm -rf --one-file-system "$image"
mkdir -p "$image"
# The packages fence-agents and prometheus are only unpacked, because their dependencies would double the time.
# shellcheck disable=SC2016 # mmdebstrap passes the directory as $1.
unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include="${packages[*]}" \
	--dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/locale/*' \
	--customize-hook='chroot "$1" sh -c "cd /tmp && apt-get -qq download fence-agents && dpkg-deb -x fence-agents_*.deb /"' \
	--customize-hook='chroot "$1" sh -c "cd /tmp && apt-get -qq download prometheus && dpkg-deb -x prometheus_*.deb p && mv p/usr/bin/prometheus /usr/bin"' \
	bookworm "$image" "${mirror:-http://deb.debian.org/debian}"

# A host enables only the services of its role. The others would cost processor time at each boot.
systemctl --quiet --root "$image" disable etcd firewalld redis-sentinel redis-server
systemctl --quiet --root "$image" mask console-getty.service getty-static.service systemd-logind.service timers.target
rm -f "$image"/etc/{machine-id,resolv.conf} "$image/var/lib/dbus/machine-id"

# All hosts have the same keys, and root can log in everywhere.
install -d -m 700 "$image/root/.ssh"
chroot "$image" ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp "$image"/root/.ssh/{id_ed25519.pub,authorized_keys}
echo "* $(cat "$image/etc/ssh/ssh_host_ed25519_key.pub")" >"$image/etc/ssh/ssh_known_hosts"
# The default key exchange is much slower.
echo 'KexAlgorithms curve25519-sha256' >"$image/etc/ssh/ssh_config.d/quick.conf"

echo "$version" >"$image/etc/image-version"
