#!/bin/bash
# Runs the acceptance suite on the embedded Lustre. tests/fresh_host.sh calls this on its host, where the packages are
# installed and lustre-sim serves /mnt/lustre and /mnt/lustre2. Arguments are passed on to the suite.
#
# The two servers s1 and s2 are hosts of lustre-sim-site, each with an agent. The programs in bin/ join the two mocks.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
export SITE=/root/site HALO_CONFIG=/root/ha/ha.yaml
export PATH=$here/bin:$PATH

for number in 1 2; do
	lustre-sim-site $SITE host s$number 10.0.0.$number@tcp
	mkdir -p $SITE/hosts/s$number/mnt/{mdt,ost}
done
lustre-sim-site $SITE disk 5000c50000000001 --size 4096 s1:sdb s2:sdb
lustre-sim-site $SITE disk 5000c50000000002 --size 4096 s1:sdc s2:sdc
common='--fsname=testfs0 --index=0 --servicenode=10.0.0.1@tcp --servicenode=10.0.0.2@tcp'
on-server s1 "mkfs.lustre --mgs --mdt $common /dev/sdb && mount -t lustre /dev/sdb /mnt/mdt" >/dev/null
on-server s2 "mkfs.lustre --ost $common --mgsnode=10.0.0.1@tcp --mgsnode=10.0.0.2@tcp /dev/sdc && mount -t lustre /dev/sdc /mnt/ost" >/dev/null

mkdir -p /root/ha/ha.d /usr/lib/ocf/resource.d/lustre
cp "$here/Lustre" /usr/lib/ocf/resource.d/lustre
cp "$here/../../ha_agents/ocf/resource.d/lustre/Lustre" /usr/lib/ocf/resource.d/lustre/Mock
cat >/root/ha/ha.yaml <<'END'
cluster: {manage: true}
hosts:
- {hostname: s1, address: 127.0.1.1, fencing: [{agent: fence_embedded}]}
- {hostname: s2, address: 127.0.1.2, fencing: [{agent: fence_embedded}]}
END
mock-server boot s1
mock-server boot s2
systemd-run --quiet --unit manager --setenv "COORDINATOOL_FENCE_PATH=$here/bin" \
	coordinatool ha-manager --insecure-loopback --config /root/ha/ha.yaml --state-dir /root/ha/state
timeout 60 bash -c 'until ctool ha status 2>&1 | grep -E "s\[1-2\] +connected"; do sleep 0.2; done' >/dev/null
ctool fs import testfs0 -y >/dev/null

# The kernel files that the observer reads.
mkdir -p $SITE/hosts/s1/sys/fs/lustre/osd-ldiskfs/testfs0-MDT0000 $SITE/hosts/s1/sys/kernel/debug/lnet
echo 572912 >$SITE/hosts/s1/sys/fs/lustre/osd-ldiskfs/testfs0-MDT0000/kbytestotal
echo 93991359 >$SITE/hosts/s1/sys/kernel/debug/lnet/lnet_memused
printf '%s\n' "COORDINATOOL_OBSERVER_OPTS=--root $SITE/hosts/s1" "PATH=$PATH" >/etc/sysconfig/coordinatool-observer

# The embedded Lustre opens a directory by its FID through /proc/PID/fd of its server, which needs this capability.
mkdir -p /run/systemd/system/coordinatool-policy@.service.d
printf '[Service]\nCapabilityBoundingSet=CAP_SYS_PTRACE\n' >/run/systemd/system/coordinatool-policy@.service.d/embedded.conf

suite() {
	# shellcheck disable=SC2016 # The suite expands $1.
	"$here/../run.sh" --mount /mnt/lustre --second-mount /mnt/lustre2 --server s1 --server s2 --on on-server \
		--read 'lustre-sim read' --restart-mdt 'lustre-sim mdt restart 0' --crash-server 'mock-server crash "$1"' --no-skips "$@"
}

suite "$@"
if (($# == 0)); then
	echo "Repeating the scenarios that depend on the mover with another copytool ..."
	# Not policy_engine: the engine cannot find this copytool's copies, which lack the layout of lhsmtool_posix.
	suite --mover lhsmtool_posix round_trip tls missing_copy truncated_copy outdated_copy mover_without_its_archive \
		daemon_stop mover_crash full_archive standby_takeover mdt_move
fi

# The mock disks record a second mount at any moment, whereas the suite looks only between its steps.
! grep VIOLATION $SITE/ledger
