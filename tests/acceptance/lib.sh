# Functions and variables for the scenarios. Sourced by run.sh.
# shellcheck shell=bash disable=SC2034 # The scenarios use the variables.

mount="" second_mount="" servers=() remote_shell=(ssh) restart_mdt="" reader=(cat) timeout_s=120 results=""
mover=coordinatool-mover crash_server="" down_server=""
# The exit codes of a scenario that has neither passed nor failed.
SKIPPED=77 DOES_NOT_APPLY=79
# The uid and gid of an unprivileged user. The MDT's identity upcall must know it.
USER_ID=65534
# Not a default port, so that no production mover connects to the daemon under test.
PORT=25123
POLICY_UNIT=coordinatool-policy@acceptance.service

# --- Assertions

fail() { echo "FAILED: $*"; exit 1; }
# The site lacks something that the scenario needs.
skip() { echo "$*" >"$work/reason"; exit "$SKIPPED"; }
# The scenario tests a promise that the selected mover does not make.
does_not_apply() { echo "$*" >"$work/reason"; exit "$DOES_NOT_APPLY"; }
# Prints a measurement below the scenario's result.
note() { echo "$*" >>"$work/notes"; }

eventually() { # COMMAND...: repeats it until it succeeds
	local begun=$SECONDS
	until "$@" >"$work/last-attempt" 2>&1; do
		((SECONDS < begun + timeout_s)) || fail "not true after $timeout_s s: $*: $(cat "$work/last-attempt")"
		if ((SECONDS < begun + 2)); then sleep 0.1; else sleep 1; fi
	done
}

prints() { # PATTERN COMMAND...: whether its output matches, whatever its exit code
	local output
	output=$("${@:2}" 2>&1) || :
	grep -qE -- "$1" <<<"$output" || { echo "no match for '$1' in: $output"; return 1; }
}

never_prints() { # PATTERN COMMAND...
	local output
	output=$("${@:2}" 2>&1) || :
	! grep -E -- "$1" <<<"$output"
}

exits_with() { # CODE COMMAND...
	local status=0
	"${@:2}" || status=$?
	((status == $1)) || fail "exit code $status instead of $1: ${*:2}"
}

equal() { [[ $1 == "$2" ]] || { echo "expected '$2', got '$1'"; return 1; }; }

# Prints a command's JSON output as lines such as `hosts.0.id oss1`, so that a site needs no jq. It reads only the
# indented form that ctool prints, which has one value per line.
json_fields() { # COMMAND...
	"$@" --json | awk '
		{ depth = (match($0, /[^ ]/) - 1) / 2; value = substr($0, RSTART); sub(/,$/, "", value) }
		value == "}" || value == "]" { next }
		{
			if (match(value, /^"[^"]*": /)) {
				key[depth] = substr(value, 2, RLENGTH - 4)
				value = substr(value, RLENGTH + 1)
			} else {
				key[depth] = elements[depth]++
			}
		}
		value == "{" || value == "[" { elements[depth + 1] = 0; next }
		{
			path = key[1]
			for (level = 2; level <= depth; level++) path = path "." key[level]
			gsub(/^"|"$/, "", value)
			print path, value
		}'
}

# --- Servers

# Without --foreground, ssh could not ask for a password.
on() { timeout --foreground "$timeout_s" "${remote_shell[@]}" "$1" "$2" </dev/null; }

# MDTs can move, so this sets `metadata_servers`, `mdts` and `server_of` from what the servers have mounted now.
find_mdts() {
	local server names mdt
	mdts=() metadata_servers=()
	declare -gA server_of=()
	for server in "${servers[@]}"; do
		[[ $server != "$down_server" ]] || continue
		names=$(on "$server" "lctl list_param 'mdt.$fsname-*.hsm_control' 2>/dev/null" | cut -d . -f 2) || continue
		metadata_servers+=("$server")
		for mdt in $names; do server_of[$mdt]=$server; done
	done
	((${#server_of[@]})) || { echo "none of the servers has an MDT of $fsname"; return 1; }
	mapfile -t mdts < <(printf '%s\n' "${!server_of[@]}" | LC_ALL=C sort)
}

finds_all_mdts() { find_mdts && equal "${mdts[*]}" "$all_mdts"; }

inspect_file_system() {
	local server
	mount=$(realpath "$mount") second_mount=$(realpath "$second_mount")
	fsname=$(fsname_of "$mount")
	[[ $fsname && $fsname == "$(fsname_of "$second_mount")" && $mount != "$second_mount" ]] ||
		usage_error "$mount and $second_mount must be two mounts of one Lustre file system"
	for server in "${servers[@]}"; do on "$server" true || usage_error "cannot run commands on $server"; done
	find_mdts >/dev/null || usage_error "none of the servers has an MDT of $fsname"
	all_mdts=${mdts[*]}

	daemon=$(unit_for coordinatool "$mount") second_daemon=$(unit_for coordinatool "$second_mount")
	local template=coordinatool-mover
	if uses_own_mover; then template=coordinatool-native-mover; fi
	mover_unit=([1]="$(unit_for $template "$mount")" [2]="$(unit_for $template "$second_mount")")
	units=("$POLICY_UNIT" "${mover_unit[@]}" "$second_daemon" "$daemon")
}

uses_own_mover() { [[ $mover == coordinatool-mover ]]; }

fsname_of() { lfs getname "$1" | sed -E 's/-[0-9a-f]+( .*)?$//'; }
unit_for() { systemd-escape --path --template="$1@.service" "$2"; }

mdt_get() { # NAME...: `lctl get_param` for all MDTs
	local server name line="lctl get_param"
	for name; do line+=" 'mdt.$fsname-*.$name'"; done
	for server in "${metadata_servers[@]}"; do on "$server" "$line" || return; done
}

mdt_set() { # NAME=VALUE...: `lctl set_param` for all MDTs
	local server setting line="lctl set_param"
	for setting; do line+=" 'mdt.$fsname-*.$setting'"; done
	for server in "${metadata_servers[@]}"; do on "$server" "$line" >/dev/null; done
}

agent_count() { # Prints nothing if a server does not respond, so that a failure cannot pass for 0.
	local agents
	agents=$(mdt_get hsm.agents) || return
	grep -c 'uuid=' <<<"$agents" || :
}

is_registered() { equal "$(agent_count)" ${#mdts[@]}; }
coordinators_are() { equal "$(mdt_get hsm_control | grep -c "=$1")" ${#mdts[@]}; }

set_coordinators() { # enabled|disabled|stopped
	coordinators_are "$1" >/dev/null && return
	# Lustre returns EALREADY for an MDT that is in that state already.
	mdt_set "hsm_control=${1/stopped/shutdown}" || :
	eventually coordinators_are "$1"
}

# An MDT that restarts or moves loses these settings, unless the site has stored them on the MGS.
prepare_mdts() {
	eventually finds_all_mdts
	set_coordinators enabled
	mdt_set hsm.max_requests=1000 hsm.loop_period=1 hsm.active_request_timeout=3600
}

save_mdt_settings() {
	saved_settings=$(mdt_get hsm.max_requests hsm.loop_period hsm.active_request_timeout hsm_control | sed 's/=stopped$/=shutdown/')
}

restore_mdt_settings() {
	local mdt
	finds_all_mdts >/dev/null || echo "$0: an MDT is down, so these settings were not all restored: $saved_settings" >&2
	for mdt in "${mdts[@]}"; do
		on "${server_of[$mdt]}" "lctl set_param $(grep -F "mdt.$mdt." <<<"$saved_settings" | xargs)" &>/dev/null || :
	done
}

# --- Units. Drop-ins below /run point them at the scenario's files, so nothing in /etc is read or changed.

drop_in() { # UNIT VARIABLE=VALUE...
	mkdir -p "/run/systemd/system/$1.d"
	printf '[Service]\nEnvironmentFile=\nEnvironmentFile=%s\n' "$results/$1.env" >"/run/systemd/system/$1.d/acceptance.conf"
	printf '%s\n' "${@:2}" >"$results/$1.env"
	[[ -e $results/$1.loaded ]] || systemctl daemon-reload
	touch "$results/$1.loaded"
}

remove_drop_ins() {
	local unit
	for unit in "${units[@]}"; do
		rm -f "/run/systemd/system/$unit.d/"acceptance{,-restart}.conf
		rmdir "/run/systemd/system/$unit.d" 2>/dev/null || :
	done
	systemctl daemon-reload
}

stop_units() {
	# The policy engine's unit may not be installed.
	systemctl stop "${units[@]}" 2>/dev/null || :
	systemctl reset-failed "${units[@]}" 2>/dev/null || :
}

write_configuration() { # NAME PORT LINE...
	printf '%s\n' "host 127.0.0.1" "port $2" "state_dir $work/$1-state" "api_socket $work/$1.sock" \
		"local_socket $work/$1-mover.sock" "redis_host" "verbose info" "${@:3}" >"$work/$1.conf"
}

start_daemon() { # CONFIGURATION_LINE...: the movers read the same file
	write_configuration daemon $PORT "$@"
	drop_in "$daemon" "COORDINATOOL_CONF=$work/daemon.conf"
	systemctl start "$daemon"
	eventually is_registered
}

# Writes a `reconcile_command` that reaches the servers as the suite does. The daemon's unit has another environment.
write_listing_script() { # PARAMETER...
	{
		export -p
		declare -p remote_shell timeout_s metadata_servers fsname
		declare -f on mdt_get
		echo "mdt_get $*"
	} >"$work/list-requests"
}

start_redis() { # on the socket $work/redis.sock
	command -v redis-server >/dev/null || skip "redis-server is not installed"
	(cd / && exec redis-server --port 0 --unixsocket "$work/redis.sock" --dir "$work" --appendonly yes --save '') >"$work/redis.log" &
	at_end "kill $!"
	eventually test -S "$work/redis.sock"
}

start_mover() { # 1|2 [ARCHIVE_DIRECTORY]: mover1 runs on the first mount, mover2 on the second
	local options="--hsm-root ${2:-$archive} --archive 1"
	# Each of the two units reads one of the last two variables.
	drop_in "${mover_unit[$1]}" "COORDINATOOL_CONF=$work/daemon.conf" "COORDINATOOL_CLIENT_ID=mover$1" \
		"MOVER_OPTIONS=$options" "COPYTOOL=lhsmtool_posix $options"
	systemctl restart "${mover_unit[$1]}"
	eventually prints "^mover$1 +(idle|busy|.*is unavailable)" client mover list
}

main_pid() { systemctl show --property MainPID --value "$1"; }
signal() { systemctl kill --kill-who=main --signal="$1" "$2"; } # SIGNAL UNIT
has_new_pid() { [[ $(main_pid "$1") != "$2" ]] && systemctl --quiet is-active "$1"; }

crash() { # UNIT: kills it, and waits until systemd has started it again
	local pid
	pid=$(main_pid "$1")
	signal KILL "$1"
	eventually has_new_pid "$1" "$pid"
}

journal() { journalctl --quiet --output cat --since "@$started_at" --unit "$1"; }
client() { COORDINATOOL_CONF=$work/$active_daemon.conf ctool "$@"; }
is_healthy() { prints '^alerts \[\]$' json_fields client hsm status; }
has_alert() { prints "^alerts\.[0-9]+\.kind $1\$" json_fields client hsm status; } # KIND
lacks_alert() { never_prints "^alerts\.[0-9]+\.kind $1\$" json_fields client hsm status; } # KIND
waits_because() { prints "\.reasons\.[0-9]+\.kind $1\$" json_fields client file explain "$2"; } # KIND FILE
is_running() { prints "^running\.$1 [1-9]" json_fields client hsm status; } # restore|remove|archive
holds_requests() { equal "$(client request list | grep -c '\[0x')" "$1"; }
has_stored_requests() { prints '^store.unstored 0$' json_fields client hsm status; }
as_user() { setpriv --reuid $USER_ID --regid $USER_ID --clear-groups "$@"; }

# --- Files. Their content follows from their name, so that a restore can be checked.

content_of() { seq 3000 | sed "s|^|${1##*/} |"; }

create() { # FILE...
	local file
	# shellcheck disable=SC2094 # content_of uses only the name.
	for file; do content_of "$file" >"$file"; done
	sync "$@"
}

files_on_all_mdts() { # COUNT [NAME]: creates that many files on each MDT, and sets `files`. Each call needs another NAME.
	local mdt parent number
	files=()
	for mdt in "${mdts[@]}"; do
		parent=$PWD/${2:-files}-$mdt
		lfs mkdir -i $((16#${mdt##*MDT})) "$parent"
		for ((number = 1; number <= $1; number++)); do files+=("$parent/${parent##*/}-$number"); done
	done
	create "${files[@]}"
}

have_flag() { equal "$(lfs hsm_state "${@:2}" | grep -cE "\) (.* )?$1")" $(($# - 1)); }
lack_flag() { never_prints "\) (.* )?$1" lfs hsm_state "${@:2}"; }
are_idle() { equal "$(lfs hsm_action "$@" | grep -c NOOP)" $#; }
fid_of() { lfs path2fid "$1" | tr -d '[]'; }
on_second_mount() { echo "$second_mount${PWD#"$mount"}/$1"; } # FILE: the same file, as another client sees it
copy_of() { find "$archive" -type f -name "$(fid_of "$1")" | grep .; }

release() { # FILE...: once they are archived
	eventually have_flag archived "$@"
	eventually are_idle "$@"
	eventually lfs hsm_release "$@"
}

archive_and_release() {
	lfs hsm_archive "$@"
	release "$@"
}

check_content() { # FILE...: reading a released file restores it
	local file
	for file; do cmp <(timeout "$timeout_s" "${reader[@]}" "$file") <(content_of "$file"); done
}

archives_work() {
	files_on_all_mdts 1 probe
	client file archive --timeout "${timeout_s}s" "${files[@]}"
	is_registered
}

completed() { # ACTION FILE...: the names of these files, in the order in which that action completed for them
	local file script=""
	for file in "${@:2}"; do script+="s|.*\[$(fid_of "$file")\].* $1 .*|$file|p;"; done
	client request history --limit 1000 | tac | sed -n "$script" | xargs
}

completed_in_order() { equal "$(completed "$@")" "${*:2}"; }
completed_once() { equal "$(completed "$@" | xargs -n 1 | sort | xargs)" "$(printf '%s\n' "${@:2}" | sort | xargs)"; }

# --- Requests in flight: some are running on a paused mover, and the others are queued.

# Configuration lines. The mover takes few requests at a time, and keeps them even if a slow host prolongs its pause.
IN_FLIGHT_SETTINGS=("max_archive 1" "max_restore 1" "lease_ms 600000")

start_requests() { # NAME: sets `restoring` and `archiving` to their files, and pauses mover1
	files_on_all_mdts 2 "$1-restore"
	restoring=("${files[@]}")
	archive_and_release "${restoring[@]}"
	files_on_all_mdts 2 "$1-archive"
	archiving=("${files[@]}")

	client hsm lock
	lfs hsm_restore "${restoring[@]}"
	lfs hsm_archive "${archiving[@]}"
	eventually holds_all_requests

	signal STOP "${mover_unit[1]}"
	client hsm unlock
	eventually is_running restore
	eventually is_running archive
	prints '^running\.remove 0$' json_fields client hsm status
	eventually has_stored_requests
}

add_archives() { # NAME: requests one more on each MDT
	files_on_all_mdts 1 "$1"
	lfs hsm_archive "${files[@]}"
	archiving+=("${files[@]}")
}

holds_all_requests() { holds_requests $((${#restoring[@]} + ${#archiving[@]})); }
resume_mover() { signal CONT "${mover_unit[1]}"; }

# This reads no file, because a read would replace a lost restore request with a new one.
wait_for_requests() {
	eventually have_flag archived "${archiving[@]}"
	eventually lack_flag released "${restoring[@]}"
	eventually holds_requests 0
}

check_requests_completed_once() {
	eventually completed_once ARCHIVE "${archiving[@]}"
	eventually completed_once RESTORE "${restoring[@]}"
}

check_copies() { # The restored files and the new copies have the right content.
	check_content "${restoring[@]}"
	# Not `release`: a restarted MDT lists the archive requests that it has lost as running, until they time out.
	eventually lfs hsm_release "${archiving[@]}"
	check_content "${archiving[@]}"
}

# --- One scenario: a directory in Lustre (the working directory), a local one (`work`), and an empty archive.

run_scenario() {
	work=$results/$1 archive=$results/$1/archive directory=$mount/acceptance-${results##*.}-$1 started_at=$(date +%s)
	cleanups=() active_daemon=daemon
	mkdir -p "$archive"
	trap end_scenario EXIT
	trap 'exit 130' TERM
	set -E
	depth=$BASH_SUBSHELL
	trap '((BASH_SUBSHELL > depth)) || echo "FAILED: $BASH_COMMAND (${BASH_SOURCE[*]##*/}: lines $LINENO ${BASH_LINENO[*]})"' ERR
	prepare_mdts
	# The files of a daemon that an earlier scenario or run has killed would raise an alert in this scenario.
	rm -f "$mount"/.coordinatool/host=* "$mount"/.coordinatool/predecessors/*
	lfs mkdir -i 0 "$directory"
	chmod 755 "$directory"
	cd "$directory" || exit
	"scenario_$1"
}

at_end() { cleanups+=("$1"); }

end_scenario() {
	local status=$? has_failed="" cleanup
	set +e
	trap - ERR
	cd /
	((status == 0 || status == SKIPPED || status == DOES_NOT_APPLY)) || has_failed=yes
	if [[ $has_failed ]]; then
		journal 'coordinatool*' >"$work/journal"
		[[ ! -S $work/$active_daemon.sock ]] || client hsm status
		journal 'coordinatool@*' | tail -n 8
	fi

	stop_units
	# The subshell lets the other cleanups run after one has called `fail`.
	for cleanup in "${cleanups[@]}"; do (eval "$cleanup"); done
	down_server=""

	if [[ $has_failed ]] && find_mdts; then
		# Its requests must not reach the next scenario, and a file with a pending restore cannot be deleted.
		mdt_set hsm_control=purge
		# Up to Lustre 2.17.0, a killed daemon stays registered until the coordinator stops.
		(set_coordinators stopped)
	fi
	timeout "$timeout_s" rm -rf "$directory"
	exit "$status"
}
