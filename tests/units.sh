#!/bin/bash
# Checks four properties of the systemd units:
#
# 1. They cause no ordering cycle on a server with OpenZFS and Lustre. systemd breaks a cycle by dropping one
#    of its units, which could be the import of the pools.
# 2. Their sandboxing lets fence agents reach ssh keys under /root, serial ports and /dev/ipmi0, and lets the
#    policy engine reach /dev/changelog-* and a Lustre that is mounted on /home.
# 3. They use no setting that is newer than systemd 239 of RHEL 8, unless they work without it.
# 4. The services of a Lustre server have no lowered priority, with which a saturated server would starve them.
set -euo pipefail
cd "$(dirname "$0")/.."

units=$(mktemp -d)
trap 'rm -rf "$units"' EXIT
cp tests/data/units/*.* systemd/*.target "$units"
for unit in systemd/*.service; do
	sed 's|^\(Exec[A-Za-z]*=\).*|\1/bin/true|' "$unit" >"$units/${unit##*/}"
done
report=$(SYSTEMD_UNIT_PATH=$units: systemd-analyze --man=no --recursive-errors=yes verify "$units/server.target" 2>&1) || true
if grep -i 'cycle' <<<"$report"; then
	echo "the units have an ordering cycle" >&2
	exit 1
fi
for unit in coordinatool-ha coordinatool@ coordinatool-policy coordinatool-policy@; do
	hidden=$(systemd-analyze --man=no security --offline=true --json=short "$units/$unit.service" | tr '{' '\n' |
		grep -E '"json_field":"(PrivateDevices|ProtectClock|DeviceAllow|ProtectHome)"' | grep '"set":true') || true
	if [[ -n $hidden ]]; then
		printf 'the sandbox of %s hides files or devices that it needs:\n%s\n' "$unit" "$hidden" >&2
		exit 1
	fi
done

# These are in src/core/load-fragment-gperf.gperf.m4 of RHEL 8's systemd. Look there before you add one.
in_systemd_239=(
	After AmbientCapabilities Before CapabilityBoundingSet Conflicts DefaultDependencies Delegate Description
	Documentation Environment EnvironmentFile ExecReload ExecStart ExecStartPost ExecStartPre FileDescriptorStoreMax
	KillMode LimitMEMLOCK LimitNOFILE LockPersonality MemoryDenyWriteExecute MemoryMax Nice NoNewPrivileges NotifyAccess
	OOMScoreAdjust PrivateDevices PrivateTmp ProtectControlGroups ProtectHome ProtectKernelModules
	ProtectKernelTunables ProtectSystem Requires Restart RestartPreventExitStatus RestartSec RestrictAddressFamilies
	RestrictNamespaces RestrictRealtime RestrictSUIDSGID RuntimeDirectory RuntimeDirectoryMode
	RuntimeDirectoryPreserve StartLimitIntervalSec StateDirectory StateDirectoryMode SuccessExitStatus
	SyslogIdentifier SystemCallArchitectures SystemCallErrorNumber SystemCallFilter TasksMax TimeoutStartSec
	TimeoutStopSec Type User WantedBy Wants WatchdogSec
)
# systemd 239 ignores these with a warning. docs/reference/supported-systems.md gives the effects.
optional=(OOMPolicy ProtectClock ProtectHostname RestartKillSignal)
while read -r setting; do
	if [[ " ${in_systemd_239[*]} ${optional[*]} " != *" $setting "* ]]; then
		echo "a unit uses $setting=, which systemd 239 may not have" >&2
		exit 1
	fi
done < <(sed -n 's/^\([A-Za-z]*\)=.*/\1/p' systemd/*.{service,target} | sort -u)

lowered='^(Nice=\+?[1-9]|CPUSchedulingPolicy=(idle|batch))'
if grep -E "$lowered" systemd/coordinatool-{agent,observer}.service; then
	echo "a service of a Lustre server has a lowered priority" >&2
	exit 1
fi

echo "units: their order, sandboxes, settings and priorities are right"
