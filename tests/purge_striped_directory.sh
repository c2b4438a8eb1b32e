#!/bin/bash
# Checks that the policy engine's client shows new names in a striped directory. The embedded Lustre has neither
# striped directories nor a cache of names, so this needs a real test file system with two MDTs, on which no other
# engine runs. Run it as root, with `coordinatool-policy` and `ctool` in PATH:
#
#   tests/purge_striped_directory.sh MOUNT SECOND_MOUNT
set -euo pipefail

mount=$1 second_mount=$2
name=striped-$$
work=$(mktemp -d)
status=0
export COORDINATOOL_POLICY=$work/policy.yaml

expect_name() { # FILE CASE
	if [[ -e $mount/$name/$1 ]]; then echo "passed: $2"; else echo "FAILED: $2" && status=1; fi
}

# A lock that the client already has on a stripe would hide the bug.
drop_locks() { lctl set_param -n 'ldlm.namespaces.*-mdc-*.lru_size=clear'; }

lfs mkdir -c 2 "$second_mount/$name"
touch -d '40 days ago' "$second_mount/$name"/old{1..4}
cat >"$COORDINATOOL_POLICY" <<POLICY
mount: $mount
changelog_user: none
state_dir: $work/index
journal_dir: $work
api_socket: $work/policy.sock
rules:
  - {name: $name, action: purge, when: 'path under "$name"', age: 30d, ignore_ctime: true, every: 1d, notice: 1s,
     quarantine: 1d, limits: {max_share: 100%}}
POLICY
coordinatool-policy 2>"$work/engine.log" &
engine=$!
trap 'kill $engine; wait; rm -rf "$second_mount/$name" "$second_mount"/.coordinatool-policy/quarantine/*-"$name" "$work"' EXIT

for _ in {1..60}; do
	if ctool policy enable "$name" &>/dev/null; then break; fi
	sleep 1
done
for _ in {1..5}; do
	ctool policy run "$name" --wait >/dev/null
	[[ -e $second_mount/$name/old1 ]] || break
	sleep 2
done

# The index needs the directory of this name, which `trusted.link` gives as the FID of a stripe.
drop_locks
ctool undelete "$mount/$name/old1" >/dev/null
for file in new{1..4}; do test -e "$mount/$name/$file" || true; done
touch "$second_mount/$name"/new{1..4}
for file in new{1..4}; do expect_name "$file" "a name from another client, after the engine has read the directory"; done

drop_locks
for stripe in $(lfs getdirstripe "$second_mount/$name" | grep -o '\[0x[^]]*\]'); do
	test -e "$mount/.lustre/fid/$stripe" || true
done
test -e "$mount/$name/old2" || true
ctool undelete "$mount/$name/old2" >/dev/null
expect_name old2 "an undeleted name, after another program has looked up the stripes"
exit $status
