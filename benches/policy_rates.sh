#!/bin/bash
# Measures the rates of the policy engine with its default settings on the embedded Lustre, as root. For scans and
# purges, policy/request_delay.c makes each request take a fixed time. It needs cc, curl, jq and python3.
#
#   benches/policy_rates.sh
#
#   MDTS="1 4"        the numbers of MDTs to compare
#   DIRECTORIES=500   for each MDT. A directory has 11 files.
#   DELAY_US=500      the time of a request. Raise it until the embedded Lustre's own time is small beside the result.
#   PARTS="purge quarantine archive"
set -euo pipefail
cd "$(dirname "$0")/.."

directories=${DIRECTORIES:-500} delay=${DELAY_US:-500} parts=${PARTS:-purge quarantine archive}
work=$(mktemp -d)
mount=$work/lustre
pids=()
export COORDINATOOL_POLICY=$work/policy.yaml COORDINATOOL_CONF=$work/coordinatool.conf

# A preloaded library sees only the calls that go through libc.
programs=$PWD/target/rates/release
RUSTFLAGS="--cfg rustix_use_libc" cargo build --quiet --release --target-dir target/rates -p coordinatool \
	-p coordinatool-policy -p coordinatool-mover -p lustre-sim -p lustre-sim-liblustreapi
cc -O2 -shared -fPIC -o "$programs/request_delay.so" benches/policy/request_delay.c
library=$programs/liblustreapi.so
PATH=$mount/.lustre/bin:$programs:$PATH

stop_all() {
	local pid
	for pid in "${pids[@]}"; do
		if kill "$pid"; then wait "$pid" || true; fi
	done
	pids=()
	chattr -R -a "$mount/.coordinatool-policy" 2>/dev/null || true
	rm -rf "${work:?}"/*
}
trap '(($? == 0)) || tail "$work/log" >&2; stop_all; rmdir "$work"' EXIT

start() { # COMMAND...
	"$@" 2>>"$work/log" &
	pids=("$!" "${pids[@]}")
}

wait_until() { # COMMAND...
	until "$@" &>/dev/null; do
		kill -0 "${pids[@]}" || exit 1
		sleep 0.1
	done
}

ctool() { LD_PRELOAD=$library command ctool "$@"; }
status_is() { curl -sf --unix-socket "$work/policy.sock" http://engine/api/v1/policy/status | jq -en "input.response | $1"; }
cpu_ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }

# Starts an embedded Lustre with old files, on which `mdt.N` is a directory on MDT N.
start_lustre() { # MDTS
	local mdt
	mkdir "$mount"
	: >"$COORDINATOOL_CONF"
	start lustre-sim serve --root "$mount" --fsname bench --mdts "$1" --param loop_period=1 --param max_requests=2000 \
		--ready-file "$work/ready"
	lustre=$!
	wait_until test -e "$work/ready"

	for ((mdt = 0; mdt < $1; mdt++)); do
		lfs mkdir -i "$mdt" "$mount/mdt.$mdt"
		python3 - "$mount/mdt.$mdt" "$directories" <<-'END'
			import os, pathlib, sys, time
			old = time.time() - 100 * 86400
			for number in range(11 * int(sys.argv[2])):
			    path = pathlib.Path(sys.argv[1], f"run-{number // 11:06}", f"output-{number:012}.dat")
			    path.parent.mkdir(exist_ok=True)
			    path.write_text("data")
			    os.chown(path, 1, 1)
			    os.utime(path, (old, old))
		END
		lctl --device "bench-MDT000$mdt" changelog_register >/dev/null
	done
	mdts=$1 files=$(($1 * directories * 11))
}

start_engine() { # DELAY RULE
	printf '%s\n' "mount: $mount" "changelog_user: cl1" "state_dir: $work/index" "api_socket: $work/policy.sock" \
		"hsm_daemon: $work/hsm.sock" "rules: [$2]" >"$COORDINATOOL_POLICY"
	start env DELAYED_MOUNT="$mount" DELAY_MICROSECONDS="$1" LD_PRELOAD="$programs/request_delay.so $library" coordinatool-policy
	engine=$!
}

measure() { # TITLE COMMAND...
	local before
	before="$EPOCHREALTIME $(cpu_ticks "$engine") $(cpu_ticks "$lustre")"
	"${@:2}" >/dev/null
	awk -v title="$1" -v mdts="$mdts" -v files="$files" \
		'{ printf "%-40s %4d %8.0f %14.0f %14.0f\n", title, mdts, files / ($4 - $1), ($5 - $2) * 1e4 / files, ($6 - $3) * 1e4 / files }' \
		<<<"$before $EPOCHREALTIME $(cpu_ticks "$engine") $(cpu_ticks "$lustre")"
}

run_rule() { ctool policy run purge --wait 2>>"$work/log"; }

# The files cannot be given an old ctime.
measure_purge() { # MDTS QUARANTINE
	start_lustre "$1"
	local rule="name: purge, action: purge, age: 60d, ignore_ctime: true, every: 1d, notice: 1s"
	start_engine "$delay" "{$rule, ${2:+quarantine: $2,} limits: {max_share: 100%}}"
	measure "first scan" wait_until status_is .index.complete
	ctool policy enable purge &>>"$work/log"
	measure "listing" run_rule

	sleep 3
	measure "purge${2:+ into the quarantine}" run_rule
	[[ -z $(find "$mount"/mdt.* -type f) ]] || { echo "$0: files are left" >&2 && exit 1; }
	stop_all
}

all_are_archived() {
	curl -sf --unix-socket "$work/hsm.sock" http://daemon/api/v1/hsm/status | jq -en "input.response.done.archive > $files"
}

archive_by_hand() {
	find "$mount"/mdt.* -type f -print0 | xargs -0 -n 50 lfs hsm_archive
	wait_until all_are_archived
}

archive_by_rule() {
	ctool policy resume
	wait_until all_are_archived
}

# A restore waits all the time, because no mover serves its archive any more.
measure_archive() { # MDTS by_hand|by_rule
	start_lustre "$1"
	mkdir "$work"/archive{1,2}
	printf '%s\n' "host 127.64.0.1" "state_dir $work/hsm" "api_socket $work/hsm.sock" "local_socket $work/mover.sock" redis_host \
		"destination 1 $work/archive1" "destination 2 $work/archive2" >"$COORDINATOOL_CONF"
	start env LD_PRELOAD="$library" coordinatool "$mount"
	wait_until test -S "$work/hsm.sock"

	LD_PRELOAD=$library coordinatool-mover --archive 2 "$mount" 2>>"$work/log" &
	echo data >"$mount/released"
	ctool file archive --archive 2 --wait "$mount/released" &>>"$work/log"
	lfs hsm_release "$mount/released"
	kill "$!" && wait "$!"
	lfs hsm_restore "$mount/released"

	start env LD_PRELOAD="$library" coordinatool-mover --archive 1 "$mount"
	start_engine 0 ""
	wait_until status_is .index.complete
	ctool policy pause >/dev/null
	sed -i 's/^rules: .*/rules: [{name: archive, action: archive, quiet: 0s}]/' "$COORDINATOOL_POLICY"
	kill -HUP "$engine"
	wait_until status_is '.rules != []'
	measure "archive ${2/_/ }" "archive_$2"
	(($(find "$work/archive1/shadow" -type l | wc -l) == files)) || { echo "$0: copies are missing" >&2 && exit 1; }
	stop_all
}

printf '%-40s %4s %8s %14s %14s\n' "$delay us for each request" MDTs files/s "engine us/file" "Lustre us/file"
for count in ${MDTS:-1 4}; do
	[[ " $parts " != *" purge "* ]] || measure_purge "$count" ""
	[[ " $parts " != *" quarantine "* ]] || measure_purge "$count" 7d
	[[ " $parts " != *" archive "* ]] || { measure_archive "$count" by_hand && measure_archive "$count" by_rule; }
done
