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
	lustre-sim-site $SITE version s$number 2.17.57
	lustre-sim-site $SITE disk 5000c5000000000$number --size 4096 s$number:sdb
	mkdir -p $SITE/hosts/s$number/mnt/target
done
on-server s1 'mkfs.lustre --mgs --mdt --fsname=testfs0 --index=0 /dev/sdb && mount -t lustre /dev/sdb /mnt/target' >/dev/null
on-server s2 'mkfs.lustre --ost --fsname=testfs0 --index=0 --mgsnode=10.0.0.1@tcp /dev/sdb && mount -t lustre /dev/sdb /mnt/target' >/dev/null

mkdir -p /root/ha/ha.d /usr/lib/ocf/resource.d/lustre
cp "$here/../../ha_agents/ocf/resource.d/lustre/Lustre" /usr/lib/ocf/resource.d/lustre
cat >/root/ha/ha.yaml <<'END'
cluster: {manage: true}
hosts: [{hostname: s1, address: 127.0.1.1}, {hostname: s2, address: 127.0.1.2}]
END
for number in 1 2; do
	systemd-run --quiet --unit "agent-s$number" coordinatool-agent --insecure-loopback --listen "127.0.1.$number" \
		--host "s$number" --state-dir "/root/ha/s$number" --root "$SITE/hosts/s$number"
done
systemd-run --quiet --unit manager coordinatool ha-manager --insecure-loopback --config /root/ha/ha.yaml --state-dir /root/ha/state
timeout 60 bash -c 'until ctool ha status 2>&1 | grep -E "s\[1-2\] +connected"; do sleep 0.2; done' >/dev/null
ctool fs import testfs0 -y >/dev/null

# The kernel files that the observer reads.
mkdir -p $SITE/hosts/s1/sys/fs/lustre/osd-ldiskfs/testfs0-MDT0000 $SITE/hosts/s1/sys/kernel/debug/lnet
echo 572912 >$SITE/hosts/s1/sys/fs/lustre/osd-ldiskfs/testfs0-MDT0000/kbytestotal
echo 93991359 >$SITE/hosts/s1/sys/kernel/debug/lnet/lnet_memused
printf '%s\n' "COORDINATOOL_OBSERVER_OPTS=--root $SITE/hosts/s1" "PATH=$PATH" >/etc/sysconfig/coordinatool-observer

suite() {
	"$here/../run.sh" --mount /mnt/lustre --second-mount /mnt/lustre2 --server s1 --server s2 --on on-server \
		--read 'lustre-sim read' --restart-mdt 'lustre-sim mdt restart 0' --no-skips "$@"
}

suite "$@"
if (($# == 0)); then
	echo "Repeating the scenarios that depend on the mover with another copytool ..."
	suite --mover lhsmtool_posix round_trip tls missing_copy truncated_copy mover_without_its_archive mover_crash full_archive
fi
