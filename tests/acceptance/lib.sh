# Functions and variables for the scenarios. Sourced by run.sh.
# shellcheck shell=bash disable=SC2034 # The scenarios use the variables.

mount="" second_mount="" servers=() remote_shell=(ssh) restart_mdt="" reader=(cat) timeout_s=120 results=""
mover=coordinatool-mover
SKIPPED=77
# The uid and gid of an unprivileged user. The MDT's identity upcall must know it.
USER_ID=65534
# Not a default port, so that no production mover connects to the daemon under test.
PORT=25123

# --- Assertions

fail() { echo "FAILED: $*"; exit 1; }
skip() { echo "$*" >"$work/skipped"; exit "$SKIPPED"; }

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

# --- Servers

on() { "${remote_shell[@]}" "$1" "$2" </dev/null; }

inspect_file_system() {
	local server mdt
	mount=$(realpath "$mount") second_mount=$(realpath "$second_mount")
	fsname=$(fsname_of "$mount")
	[[ $fsname && $fsname == "$(fsname_of "$second_mount")" && $mount != "$second_mount" ]] ||
		usage_error "$mount and $second_mount must be two mounts of one Lustre file system"
	mdts=() metadata_servers=()
	for server in "${servers[@]}"; do
		on "$server" true || usage_error "cannot run commands on $server"
		mdt=$(on "$server" "lctl list_param 'mdt.$fsname-*.hsm_control' 2>/dev/null" | cut -d . -f 2) || continue
		metadata_servers+=("$server")
		mapfile -t -O ${#mdts[@]} mdts <<<"$mdt"
	done
	((${#mdts[@]})) || usage_error "none of the servers has an MDT of $fsname"
	daemon=$(unit_for coordinatool "$mount") second_daemon=$(unit_for coordinatool "$second_mount")
	local template=coordinatool-mover
	if uses_own_mover; then template=coordinatool-native-mover; fi
	mover_unit=([1]="$(unit_for $template "$mount")" [2]="$(unit_for $template "$second_mount")")
}

uses_own_mover() { [[ $mover == coordinatool-mover ]]; }

fsname_of() { lfs getname "$1" | sed -E 's/-[0-9a-f]+( .*)?$//'; }
unit_for() { systemd-escape --path --template="$1@.service" "$2"; }

mdt_get() { # NAME...: `lctl get_param` for all MDTs
	local server name line="lctl get_param"
	for name; do line+=" 'mdt.$fsname-*.$name'"; done
	for server in "${metadata_servers[@]}"; do on "$server" "$line"; done
}

mdt_set() { # NAME=VALUE...: `lctl set_param` for all MDTs
	local server setting line="lctl set_param"
	for setting; do line+=" 'mdt.$fsname-*.$setting'"; done
	for server in "${metadata_servers[@]}"; do on "$server" "$line" >/dev/null; done
}

agent_count() { mdt_get hsm.agents | grep -c 'uuid=' || :; }
is_registered() { equal "$(agent_count)" ${#mdts[@]}; }
coordinators_are() { equal "$(mdt_get hsm_control | grep -c "=$1")" ${#mdts[@]}; }

set_coordinators() { # enabled|disabled|stopped
	coordinators_are "$1" >/dev/null && return
	# Lustre returns EALREADY for an MDT that is in that state already.
	mdt_set "hsm_control=${1/stopped/shutdown}" || :
	eventually coordinators_are "$1"
}

save_mdt_settings() {
	local server prefix="mdt.$fsname-*"
	for server in "${metadata_servers[@]}"; do
		on "$server" "lctl get_param '$prefix.hsm.max_requests' '$prefix.hsm.loop_period' '$prefix.hsm.active_request_timeout' '$prefix.hsm_control'" |
			sed 's/=stopped$/=shutdown/' | xargs >"$results/settings-$server"
	done
	declare -gA saved_settings
	for server in "${metadata_servers[@]}"; do saved_settings[$server]=$(<"$results/settings-$server"); done
}

restore_mdt_settings() {
	local server
	for server in "${metadata_servers[@]}"; do on "$server" "lctl set_param ${saved_settings[$server]}" &>/dev/null || :; done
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
	for unit in "$daemon" "$second_daemon" "${mover_unit[@]}"; do
		rm -f "/run/systemd/system/$unit.d/acceptance.conf"
		rmdir "/run/systemd/system/$unit.d" 2>/dev/null || :
	done
	systemctl daemon-reload
}

stop_units() {
	systemctl stop "${mover_unit[@]}" "$second_daemon" "$daemon" || :
	systemctl reset-failed "${mover_unit[@]}" "$second_daemon" "$daemon" 2>/dev/null || :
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

start_mover() { # 1|2 [ARCHIVE_DIRECTORY]: mover1 runs on the first mount, mover2 on the second
	local options="--hsm-root ${2:-$archive} --archive 1"
	# Each of the two units reads one of the last two variables.
	drop_in "${mover_unit[$1]}" "COORDINATOOL_CONF=$work/daemon.conf" "COORDINATOOL_CLIENT_ID=mover$1" \
		"MOVER_OPTIONS=$options" "COPYTOOL=lhsmtool_posix $options"
	systemctl restart "${mover_unit[$1]}"
	eventually prints "^mover$1 +(waiting|working|busy|running|.*is unavailable)" client mover list
}

main_pid() { systemctl show --property MainPID --value "$1"; }
has_new_pid() { [[ $(main_pid "$1") != "$2" ]] && systemctl --quiet is-active "$1"; }

crash() { # UNIT: kills it, and waits until systemd has started it again
	local pid
	pid=$(main_pid "$1")
	kill -KILL "$pid"
	eventually has_new_pid "$1" "$pid"
}

journal() { journalctl --quiet --output cat --since "@$started_at" --unit "$1"; }
client() { COORDINATOOL_CONF=$work/daemon.conf ctool "$@"; }
is_healthy() { prints '^no alerts$' client hsm status; }
holds_requests() { equal "$(client request list | grep -c '\[0x')" "$1"; }
as_user() { setpriv --reuid $USER_ID --regid $USER_ID --clear-groups "$@"; }

# --- Files. Their content follows from their name, so that a restore can be checked.

content_of() { seq 3000 | sed "s|^|${1##*/} |"; }

create() { # FILE...
	local file
	# shellcheck disable=SC2094 # content_of uses only the name.
	for file; do content_of "$file" >"$file"; done
	sync "$@"
}

files_on_all_mdts() { # COUNT: creates that many files on each MDT, and sets `files`
	local mdt number
	files=()
	for mdt in "${mdts[@]}"; do
		lfs mkdir -i $((16#${mdt##*MDT})) "$mdt"
		for ((number = 1; number <= $1; number++)); do files+=("$mdt/$mdt-$number"); done
	done
	create "${files[@]}"
}

have_flag() { equal "$(lfs hsm_state "${@:2}" | grep -cE "\) (.* )?$1")" $(($# - 1)); }
lack_flag() { never_prints "\) (.* )?$1" lfs hsm_state "${@:2}"; }
are_idle() { equal "$(lfs hsm_action "$@" | grep -c NOOP)" $#; }
fid_of() { lfs path2fid "$1" | tr -d '[]'; }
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

completed() { # ACTION FILE...: the names of these files, in the order in which that action completed for them
	local file script=""
	for file in "${@:2}"; do script+="s|.*\[$(fid_of "$file")\].* $1 .*|$file|p;"; done
	client request history --limit 1000 | tac | sed -n "$script" | xargs
}

completed_in_order() { equal "$(completed "$@")" "${*:2}"; }
completed_once() { equal "$(completed "$@" | xargs -n 1 | sort | xargs)" "$(printf '%s\n' "${@:2}" | sort | xargs)"; }

# --- One scenario: a directory in Lustre (the working directory), a local one (`work`), and an empty archive.

run_scenario() {
	work=$results/$1 archive=$results/$1/archive directory=$mount/acceptance-${results##*.}-$1 started_at=$(date +%s)
	cleanups=()
	mkdir -p "$archive"
	trap end_scenario EXIT
	set -E
	depth=$BASH_SUBSHELL
	trap '((BASH_SUBSHELL > depth)) || echo "FAILED: $BASH_COMMAND (${BASH_SOURCE[*]##*/}: lines $LINENO ${BASH_LINENO[*]})"' ERR
	set_coordinators enabled
	mdt_set hsm.max_requests=1000 hsm.loop_period=1 hsm.active_request_timeout=3600
	# The claim file of a daemon that an interrupted run has killed would raise an alert in this scenario.
	rm -f "$mount"/.coordinatool/host=*
	lfs mkdir -i 0 "$directory"
	chmod 755 "$directory"
	cd "$directory" || exit
	"scenario_$1"
}

at_end() { cleanups+=("$1"); }

end_scenario() {
	local status=$? cleanup
	set +e
	trap - ERR
	if ((status != 0 && status != SKIPPED)); then
		journal 'coordinatool*' >"$work/journal"
		[[ ! -S $work/daemon.sock ]] || client hsm status
		journal 'coordinatool@*' | tail -n 8
	fi
	stop_units
	for cleanup in "${cleanups[@]}"; do eval "$cleanup"; done
	# Requests of a failed scenario must not reach the next one, and a file with a pending restore cannot be deleted.
	((status == 0 || status == SKIPPED)) || mdt_set hsm_control=purge
	cd / && timeout "$timeout_s" rm -rf "$directory"
	exit "$status"
}
