# Restarts and crashes of the daemon, a mover and an MDT.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

queue_archives() { # Leaves archive requests queued in a locked daemon.
	client hsm lock
	files_on_all_mdts 2
	lfs hsm_archive "${files[@]}"
	eventually holds_requests ${#files[@]}
	eventually has_stored_requests
}

finish_archives() {
	client hsm unlock
	eventually have_flag archived "${files[@]}"
	eventually holds_requests 0
}

scenario_daemon_restart() {
	start_daemon
	start_mover 1
	queue_archives
	systemctl restart "$daemon"
	# systemd before version 244 does not tell the daemon that a restart follows.
	if [[ $(systemctl show --property RestartKillSignal "$daemon") ]]; then
		eventually prints 'event="registration_inherited"' journal "$daemon"
	fi
	# The inherited root would be detached if each run had a mount namespace of its own.
	test "/proc/$(main_pid "$daemon")/ns/mnt" -ef /proc/1/ns/mnt
	holds_requests ${#files[@]}
	finish_archives
	completed_once ARCHIVE "${files[@]}"
	eventually is_healthy
}

scenario_daemon_stop() {
	start_daemon "${IN_FLIGHT_SETTINGS[@]}"
	start_mover 1
	start_requests before-stop
	systemctl stop "$daemon"
	equal "$(agent_count)" 0

	# An MDT could lose these requests if it still sent them to the stopped daemon.
	add_archives while-stopped
	equal "$(lfs hsm_action "${files[@]}" | grep -c 'ARCHIVE waiting')" ${#files[@]}

	systemctl start "$daemon"
	eventually holds_all_requests
	resume_mover
	wait_for_requests
	check_requests_completed_once
	check_copies
	eventually is_healthy
}

scenario_daemon_crash() {
	start_daemon
	start_mover 1
	queue_archives
	crash "$daemon"
	holds_requests ${#files[@]}
	never_prints 'not serving|is not responding' journal "$daemon"
	finish_archives
	completed_once ARCHIVE "${files[@]}"
	# Only the MDTs' lists can show that the crash has lost no request.
	prints 'did not stop cleanly' client hsm status
	mdt_get hsm.agents hsm.active_requests | client hsm reconcile -
	eventually is_healthy
}

scenario_daemon_crash_with_redis() {
	start_redis
	start_daemon "redis_host $work/redis.sock" "settle_ms 1000"
	start_mover 1
	queue_archives
	crash "$daemon"
	eventually prints '^store\.kind .*redis' json_fields client hsm status
	holds_requests ${#files[@]}
	finish_archives
}

scenario_mover_crash() {
	start_daemon
	start_mover 1
	files_on_all_mdts 1
	archive_and_release "${files[@]}"
	signal STOP "${mover_unit[1]}"
	lfs hsm_restore "${files[@]}"
	eventually is_running restore
	crash "${mover_unit[1]}"
	check_content "${files[@]}"
}

scenario_reconcile() {
	start_daemon "store none"
	queue_archives
	crash "$daemon"
	holds_requests 0
	# The embedded Lustre has no sysfs, from which the daemon reads the UUID of its own client.
	if [[ -d /sys/fs/lustre ]]; then adopt=own; else adopt=all; fi
	mdt_get hsm.active_requests | client hsm reconcile --adopt $adopt -
	holds_requests ${#files[@]}
	start_mover 1
	finish_archives
}

scenario_keepalives() {
	mdt_set hsm.active_request_timeout=12
	start_daemon "request_timeout_sec 12"
	start_mover 1
	queue_archives
	# Wait longer than the MDTs' request timeout; only keepalives can keep the requests active.
	sleep 20
	equal "$(lfs hsm_action "${files[@]}" | grep -c 'ARCHIVE running')" ${#files[@]}
	finish_archives
}

scenario_mdt_restart() {
	[[ $restart_mdt ]] || skip "needs --restart-mdt"
	start_daemon
	start_mover 1
	create restored
	archive_and_release restored
	queue_archives
	lfs hsm_restore restored
	eventually holds_requests $((${#files[@]} + 1))
	# In a directory on Lustre, `mount` would wait for the stopped MDT to look up a ZFS dataset's name as a path.
	(cd / && bash -c "$restart_mdt")
	prepare_mdts
	finish_archives
	check_content restored
	never_prints 'mover1' client request history --failed
}
