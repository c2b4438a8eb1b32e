# The HA manager on this host moves targets and fails them over, while a client writes and HSM requests run.
# shellcheck shell=bash disable=SC2154,SC2034 # The variables are set and used in lib.sh.

# --- The manager's view

manager() { timeout "$timeout_s" ctool ha "$@" --reason "acceptance test"; }

read_json() { # ARRAY COMMAND...: fills an associative array with the command's json_fields
	local -n array=$1
	local fields path value
	fields=$(json_fields "${@:2}") || return
	array=()
	while read -r path value; do array["$path"]=$value; done <<<"$fields"
}

# Sets `host_state`, `is_fenced`, `group_of_resource`, and `host_of_group` for the groups that are running.
read_cluster() {
	local -A status
	local item resource
	read_json status ctool ha status || return
	declare -gA host_state=() is_fenced=() group_of_resource=() host_of_group=()
	is_managed=${status[managed]}

	for ((item = 0; ; item++)); do
		local host=${status[hosts.$item.id]:-}
		[[ $host ]] || break
		host_state[$host]=${status[hosts.$item.state]}
		is_fenced[$host]=${status[hosts.$item.fenced]}
	done

	for ((item = 0; ; item++)); do
		local group=${status[groups.$item.id]:-}
		[[ $group ]] || break
		if [[ ${status[groups.$item.phase]} == running ]]; then host_of_group[$group]=${status[groups.$item.location]}; fi
		for ((resource = 0; ; resource++)); do
			[[ ${status[groups.$item.resources.$resource.id]:-} ]] || break
			group_of_resource[${status[groups.$item.resources.$resource.id]}]=$group
		done
	done
}

# Sets `targets` to the MGT, MDTs and OSTs, and `group_of`, `home_of` and `partner_of` for each.
read_targets() {
	local -A listing
	local item target host
	read_json listing ctool fs show "$fsname" || skip "no HA manager on this host has $fsname in its configuration"
	read_cluster
	[[ $is_managed == true ]] || skip "the HA manager only monitors; set \`manage: true\`"
	declare -gA group_of=() home_of=() partner_of=()
	targets=()

	for ((item = 0; ; item++)); do
		target=${listing[targets.$item.name]:-}
		[[ $target ]] || break
		[[ $target == "$fsname"-* && ${listing[targets.$item.state]} != retired ]] || continue
		[[ ${listing[targets.$item.resource]} != null ]] || skip "the HA manager does not manage $target"
		targets+=("$target")
		group_of[$target]=${group_of_resource[${listing[targets.$item.resource]}]}
		home_of[$target]=${listing[targets.$item.hosts.0]}
		partner_of[$target]=${listing[targets.$item.hosts.1]:-}
		[[ ${partner_of[$target]} ]] || skip "$target has no failover host"
		for host in "${home_of[$target]}" "${partner_of[$target]}"; do
			[[ " ${servers[*]} " == *" $host "* ]] || skip "needs --server $host"
		done
	done
}

host_of() { echo "${host_of_group[${group_of[$1]}]:-}"; } # TARGET: empty unless it is running
runs_on() { read_cluster && equal "$(host_of "$1")" "$2"; } # TARGET HOST
host_is() { read_cluster && [[ ${host_state[$1]} =~ ^($2)$ ]]; } # HOST STATE|STATE...

# A manager with `power_on_after_fence` shows a host as off only briefly.
is_lost() { host_is "$1" 'lost|fencing|off' || [[ ${is_fenced[$1]} == true ]]; }
was_powered_off() { host_is "$1" off || [[ ${is_fenced[$1]} == true ]]; }

all_targets_run() { # not on `down_server`
	local target host
	read_cluster || return
	for target in "${targets[@]}"; do
		host=$(host_of "$target")
		[[ $host && $host != "$down_server" ]] || { echo "$target is not running on a live server"; return 1; }
	done
}

all_targets_are_home() {
	local target
	read_cluster || return
	for target in "${targets[@]}"; do equal "$target on $(host_of "$target")" "$target on ${home_of[$target]}" || return; done
}

# Asks the servers, and not the manager. A mounted target has an OSD device, whichever backend it uses.
check_targets_are_mounted_once() {
	local server target devices mounted="" expected=""
	for server in "${servers[@]}"; do
		[[ $server != "$down_server" ]] || continue
		# lctl fails on a server that has booted and has not loaded Lustre yet.
		devices=$(on "$server" "lctl dl 2>/dev/null || test ! -d /sys/module/obdclass")
		for target in "${targets[@]}"; do
			# The devices of a separate MGT are not named after the file system.
			if [[ $devices == *" ${target/#$fsname-MGT/MGS}-osd "* ]]; then mounted+="$target on $server"$'\n'; fi
		done
	done

	eventually all_targets_run
	for target in "${targets[@]}"; do expected+="$target on $(host_of "$target")"$'\n'; done
	equal "$(sort <<<"$mounted")" "$(sort <<<"$expected")"
}

# --- A client that keeps writing

milliseconds() { date +%s%3N; }
as_seconds() { echo "$(($1 / 1000)).$(($1 % 1000 / 100)) s"; } # MILLISECONDS

# Logs the time of each completed write in $work/writes, and keeps what it has written in $work/written.
write_until_stopped() {
	local number record=$work/record
	for ((number = 1; ; number++)); do
		[[ ! -e $work/stop-writing ]] || break
		seq --format "record $number, line %g" 1000 >"$record"
		cat "$record" >>"$work/written"

		# The file has a stripe on every OST, so this waits for all of them and for MDT 0.
		cat "$record" >>"$directory/writer/striped"
		sync "$directory/writer/striped"
		milliseconds >>"$work/writes"

		# This file is not synced, so the client has to replay its creation after a crash.
		cat "$record" >"$directory/writer/$number"
		sleep 0.5
	done
}

start_writer() {
	rm -rf "$directory/writer" "$work/stop-writing"
	: >"$work/written"
	: >"$work/writes"
	mkdir "$directory/writer"
	lfs setstripe --stripe-count -1 --stripe-size 64K "$directory/writer/striped"
	write_until_stopped &
	writer=$!
	wait_for_write_after "$(milliseconds)"
}

first_write_after() { awk -v time="$1" '$1 > time { print; found = 1; exit } END { exit !found }' "$work/writes"; }
longest_pause() { awk 'NR > 1 && $1 - last > longest { longest = $1 - last } { last = $1 } END { print longest + 0 }' "$work/writes"; }
has_written_or_failed() { first_write_after "$1" || ! kill -0 "$writer"; }

wait_for_write_after() { # MILLISECONDS
	eventually has_written_or_failed "$1"
	first_write_after "$1" >/dev/null || fail "a write of the client has failed"
}

stop_writer_and_check_data() {
	local copy=$second_mount${directory#"$mount"}/writer
	touch "$work/stop-writing"
	wait "$writer" || fail "a write of the client has failed"
	writer=""

	# The second mount has never read these files, so it gets them from the servers.
	cmp "$work/written" "$copy/striped"
	seq "$(wc -l <"$work/writes")" | (cd "$copy" && xargs cat) | cmp "$work/written" -
}

# --- The steps of the scenarios

start_failover_scenario() {
	read_targets
	all_targets_are_home || skip "not all targets of $fsname are running on their home hosts"
	# One wait can now include a boot, or Lustre's recovery, which takes five minutes if a client is missing.
	timeout_s=$((timeout_s * 5)) writer="" crash_pid=""
	at_end return_to_normal

	mdt=$fsname-MDT0000 ost=""
	# Prefer an OST on another server, so that its failure differs from that of the MDS.
	local target
	for target in "${targets[@]}"; do
		if [[ $target == "$fsname"-OST* && (-z $ost || ${home_of[$ost]} == "${home_of[$mdt]}") ]]; then ost=$target; fi
	done

	start_daemon "${IN_FLIGHT_SETTINGS[@]}"
	start_mover 1
}

begin_disruption() { # NAME
	cd "$directory" || return
	start_requests "$1"
	# Programs that look at their working directory would hang with the MDT.
	cd /
	# Its first write also makes MDT 0 commit the HSM requests, which Lustre would otherwise lose in a crash.
	start_writer
}

end_disruption() {
	prepare_mdts
	wait_for_write_after "$(milliseconds)"
	stop_writer_and_check_data
	check_targets_are_mounted_once
	wait_for_requests
	check_copies
}

has_left_or_failed() { ! runs_on "$1" "$2" || ! kill -0 "$3"; } # TARGET HOST PID_OF_THE_MOVE

move_under_load() { # NAME TARGET DESTINATION COMMAND...: the command of `ctool ha` moves the target there
	local origin command
	read_cluster
	origin=$(host_of "$2")
	begin_disruption "$1"

	manager "${@:4}" &
	command=$!
	# The mover begins its copies when the target has begun to stop.
	eventually has_left_or_failed "$2" "$origin" "$command"
	resume_mover
	wait "$command"

	eventually runs_on "$2" "$3"
	end_disruption
	note "$2 from $origin to $3: the longest pause between two writes was $(as_seconds "$(longest_pause)")"
}

move_away_and_back() { # TARGET
	move_under_load away "$1" "${partner_of[$1]}" move "${group_of[$1]}" --to "${partner_of[$1]}"
	move_under_load back "$1" "${home_of[$1]}" move "${group_of[$1]}" --to "${home_of[$1]}"
	all_targets_are_home
}

crash_under_load() { # HOST
	local crashed_at lost_at running_at written_at
	begin_disruption crash

	# A command that crashes a server over ssh does not return.
	crashed_at=$(milliseconds) down_server=$1
	timeout "$timeout_s" bash -c "$crash_server" crash-server "$1" &
	crash_pid=$!
	eventually is_lost "$1"
	lost_at=$(milliseconds)
	resume_mover

	eventually all_targets_run
	running_at=$(milliseconds)
	was_powered_off "$1" || fail "the targets of $1 run elsewhere, but it was not powered off"
	kill "$crash_pid" 2>/dev/null || :
	crash_pid=""
	end_disruption

	# Writes can succeed until the crash takes effect, but not between its detection and the failover.
	written_at=$(first_write_after "$lost_at")
	note "from the crash of $1 to the client's next write: $(as_seconds $((written_at - crashed_at)))" \
		"(lost after $(as_seconds $((lost_at - crashed_at))), targets mounted after $(as_seconds $((running_at - crashed_at))));" \
		"the longest pause between two writes was $(as_seconds "$(longest_pause)")"
}

is_up() { host_is "$1" connected && on "$1" true; }

crash_and_fail_back() { # TARGET: crashes its home host
	local host=${home_of[$1]}
	read_cluster
	[[ ${is_fenced[$host]} == false ]] || skip "$host was fenced before; run: ctool ha reset $host"
	crash_under_load "$host"

	if host_is "$host" off; then manager power on "$host"; fi
	eventually is_up "$host"
	down_server=""
	manager reset "$host"
	# A server must not mount its targets when it boots.
	eventually manager failback --onto "$host" --dry-run
	check_targets_are_mounted_once

	move_under_load back "$1" "$host" failback --onto "$host"
	all_targets_are_home
}

power_on_if_off() { # HOST: succeeds once it is up
	if host_is "$1" off; then manager power on "$1"; fi
	is_up "$1"
}

return_to_normal() { # after a failure or an interruption
	local process target
	for process in $writer $crash_pid; do kill "$process"; done
	if [[ $down_server ]]; then
		eventually power_on_if_off "$down_server"
		manager reset "$down_server"
	fi
	for target in "${targets[@]}"; do
		runs_on "$target" "${home_of[$target]}" || manager move "${group_of[$target]}" --to "${home_of[$target]}"
	done
}

scenario_ost_move() {
	start_failover_scenario
	move_away_and_back "$ost"
}

scenario_mdt_move() {
	start_failover_scenario
	move_away_and_back "$mdt"
}

scenario_oss_crash() {
	[[ $crash_server ]] || skip "needs --crash-server"
	start_failover_scenario
	crash_and_fail_back "$ost"
}

scenario_mds_crash() {
	[[ $crash_server ]] || skip "needs --crash-server"
	start_failover_scenario
	crash_and_fail_back "$mdt"
}
