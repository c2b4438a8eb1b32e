#!/bin/bash
# Counts the requests of a scan and of a purge on a real Lustre, beside `lfs` and robinhood. The client and all
# servers must run on this host, with no other engine, and each MDT needs the changelog user cl1. Run it as root, with
# `coordinatool-policy`, `ctool`, `curl` and `jq` in PATH:
#
#   benches/policy_requests.sh MOUNT SECOND_MOUNT
#
#   MDTS="1 2 3"     the MDTs that get files
#   DIRECTORIES=20   for each MDT and tree. A directory has 11 files.
#   DELAY_MS=0       makes the servers wait this long before each request
#   BY_KIND=1        also prints the client's requests by their kind
#   PARTS="scan purge quarantine lfs"   The part `robinhood` needs robinhood 3 and MariaDB in PATH.
set -euo pipefail

mount=$1 second_mount=$2
read -ra mdts <<<"${MDTS:-1 2 3}"
directories=${DIRECTORIES:-20} parts=${PARTS:-scan purge quarantine lfs}
files=$((${#mdts[@]} * directories * 11))
name=requests-$$
work=$(mktemp -d)
engine=
database=
changelog_user=cl1
export COORDINATOOL_POLICY=$work/policy.yaml

clean_up() {
	(($? == 0)) || tail "$work/engine.log" >&2
	lctl set_param -n fail_loc=0
	stop_engine
	[[ -z $database ]] || { kill "$database" && wait "$database"; }
	rm -rf "${second_mount:?}/$name" "$work"
}
trap clean_up EXIT

create_tree() { # TREE
	local mdt number top
	for mdt in "${mdts[@]}"; do
		top=$second_mount/$name/$1/$mdt
		mkdir -p "${top%/*}"
		lfs mkdir -i "$mdt" "$top"
		lfs setdirstripe -D -i "$mdt" "$top"
		for ((number = 0; number < directories; number++)); do
			mkdir "$top/$number"
			echo data | tee "$top/$number"/{1..11} >/dev/null
		done
	done
	sync
}

# Sums up the requests in statistics, without those that an idle engine and an idle Lustre send too.
sum_requests() { # PARAMETER...
	lctl get_param -n "$@" | awk '/^req_waittime/ { sum += $2 } /^(obd_ping|llog_|.*_statfs|mds_set_info)/ { sum -= $2 } END { print sum + 0 }'
}

# Prints the requests to all services, the client's requests, and the requests to MDT0000.
counters() {
	echo "$(sum_requests 'mds.MDS.*.stats' 'ost.OSS.*.stats' 'ldlm.services.*.stats')" \
		"$(sum_requests 'mdc.*.stats' 'osc.*.stats')" "$(sum_requests 'mdc.*MDT0000*.stats' 'osp.*MDT0000-osp*.stats')"
}

client_statistics() { lctl get_param -n 'mdc.*.stats' 'osc.*.stats'; }

print_kinds() { # FILES
	awk -v files="$1" '/ samples / && !/^(req_|obd_ping|llog_|.*_statfs|.*_bytes)/ { sum[$1] += (NR == FNR ? -$2 : $2) }
		END { for (kind in sum) if (sum[kind] >= files / 20) printf "    %-40s %15.1f\n", kind, sum[kind] / files }' \
		"$work/before" <(client_statistics) | sort
}

measure() { # TITLE FILES COMMAND...
	local before start end
	lctl set_param -n 'ldlm.namespaces.*.lru_size=clear'
	# OBD_FAIL_PTLRPC_PAUSE_REQ
	((${DELAY_MS:-0} == 0)) || lctl set_param -n fail_val="$DELAY_MS" fail_loc=0x50a
	client_statistics >"$work/before"
	before=$(counters) start=$EPOCHREALTIME
	"${@:3}" >/dev/null
	end=$EPOCHREALTIME
	lctl set_param -n fail_loc=0

	# The indexer, the destruction of the objects and the cancels of the locks belong to the work.
	[[ -z $engine ]] || ctool undelete --list "$mount/$name/none" &>/dev/null || true
	lctl set_param -n 'osp.*-osc-MDT*.force_sync=1'
	lctl set_param -n 'ldlm.namespaces.*.lru_size=clear'
	sleep 5
	awk -v title="$1" -v files="$2" '{ printf "%-44s %7.1f %7.1f %8.2f %8.1f\n", title, ($4 - $1) / files, ($5 - $2) / files, ($6 - $3) / files, files / ($8 - $7) }' \
		<<<"$before $(counters) $start $end"
	[[ -z ${BY_KIND:-} ]] || print_kinds "$2"
}

status_is() { curl -s --unix-socket "$work/policy.sock" http://engine/api/v1/policy/status | jq -e ".response | $1" | grep -q true; }

wait_for() { # FILTER
	until status_is "$1"; do
		kill -0 "$engine" 2>/dev/null || { cat "$work/engine.log" >&2 && exit 1; }
		sleep 1
	done
}

start_engine() { # LINE...
	printf '%s\n' "mount: $mount" "changelog_user: $changelog_user" "state_dir: $work/index" "journal_dir: $work/index" \
		"api_socket: $work/policy.sock" "$@" >"$COORDINATOOL_POLICY"
	coordinatool-policy 2>>"$work/engine.log" &
	engine=$!
	wait_for .index.complete
}

stop_engine() {
	if [[ -n $engine ]] && kill "$engine" 2>/dev/null; then wait "$engine"; fi
	engine=
}

# Otherwise the engine would read the records of the tree's creation.
start_with_new_index() { # LINE...
	local device
	rm -rf "$work/index"
	for device in $(lctl list_param 'mdd.*'); do lfs changelog_clear "${device#mdd.}" cl1 0; done
	start_engine "$@"
}

scan_again() {
	start_engine "scan_interval: $1"
	wait_for '.index.completed_scan.number >= 2'
}

# Without changelogs, the start of the engine needs almost no requests.
measure_scans() {
	local changelog_user=none
	create_tree scan
	measure "lfs find" "$files" lfs find "$mount/$name/scan" -type f -atime -1

	# A scan trusts the ctime of a file only after ten minutes.
	sleep 600
	measure "first scan, scan_xattrs: false" "$files" start_with_new_index "scan_xattrs: false"
	stop_engine
	measure "first scan" "$files" start_with_new_index
	sleep 60
	stop_engine
	measure "scan of unchanged files" "$files" scan_again 50s
	stop_engine
	rm -rf "${second_mount:?}/$name/scan"
}

run_rule() { ctool policy run "$name" --wait; }

measure_purge() { # QUARANTINE
	create_tree purge
	start_with_new_index "rules: [{name: $name, action: purge, when: 'path under \"$name\"', age: 60s,
        every: 1d, notice: 60s, ${1:+quarantine: $1,} limits: {max_share: 100%}}]"
	sleep 60
	ctool policy enable "$name" &>/dev/null
	measure "listing" "$files" run_rule
	sleep 62
	measure "purge${1:+ into the quarantine}" "$files" run_rule
	[[ -z $(find "$second_mount/$name" -type f) ]] || { echo "$0: files are left" >&2 && exit 1; }
	if [[ -n $1 ]]; then
		sleep 62
		measure "end of the quarantine" "$files" run_rule
	fi
	stop_engine
	rm -rf "${second_mount:?}/$name/purge"
}

find_and_remove() {
	lfs find "$mount/$name/lfs" -type f -atime -1 -print0 | xargs -0 lfs path2fid | cut -d' ' -f2 | xargs lfs rmfid "$mount"
}

start_database() {
	local options=(--no-defaults "--socket=$work/socket")
	mariadb-install-db --no-defaults "--datadir=$work/database" >/dev/null
	mariadbd "${options[@]}" "--datadir=$work/database" --user=root --skip-networking 2>>"$work/engine.log" &
	database=$!
	until mariadb "${options[@]}" -e 'SELECT 1' &>/dev/null; do kill -0 "$database" && sleep 1 || exit 1; done
	mariadb "${options[@]}" -e "CREATE DATABASE bench; GRANT ALL ON *.* TO bench@localhost IDENTIFIED BY 'bench'"
}

run_robinhood() { robinhood --once -f "$work/robinhood.conf" "$@" 2>>"$work/engine.log"; }

measure_robinhood() {
	start_database
	cat >"$work/robinhood.conf" <<-END
		General { fs_path = "$mount"; fs_type = lustre; }
		Log { log_file = stderr; report_file = stderr; alert_file = stderr; }
		ListManager { MySQL { socket = "$work/socket"; db = bench; user = bench; password = bench; } }
		define_policy cleanup {
			scope { type == file and tree == "$mount/$name/robinhood" }
			status_manager = none; default_action = common.unlink; default_lru_sort_attr = last_access;
		}
		cleanup_rules { rule default { condition { last_access > 60s } } }
	END

	create_tree robinhood
	measure "robinhood: first scan" "$files" run_robinhood --scan
	sleep 60
	measure "robinhood: scan of unchanged files" "$files" run_robinhood --scan
	measure "robinhood: purge" "$files" run_robinhood '--run=cleanup(all)'
	[[ -z $(find "$second_mount/$name/robinhood" -type f) ]] || { echo "$0: files are left" >&2 && exit 1; }
}

printf '%-44s %7s %7s %8s %8s\n' "requests per file, of $files files" all client MDT0000 files/s
for part in $parts; do
	case $part in
	scan) measure_scans ;;
	purge) measure_purge "" ;;
	quarantine) measure_purge 60s ;;
	lfs) create_tree lfs && measure "lfs find, path2fid and rmfid" "$files" find_and_remove ;;
	robinhood) measure_robinhood ;;
	esac
done
