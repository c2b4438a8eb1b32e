# MDTs drop the daemon's registration, or its requests, without notifying it.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

scenario_stopped_coordinator() {
	start_daemon
	start_mover 1
	set_coordinators stopped
	eventually prints "CRITICAL.* stopped.*set_param -P" client hsm status
	set_coordinators enabled
	archives_work
	eventually is_healthy
}

scenario_quick_coordinator_restart() {
	start_daemon
	start_mover 1
	# A paused daemon cannot see the coordinators while they are stopped.
	signal STOP "$daemon"
	set_coordinators stopped
	set_coordinators enabled
	equal "$(agent_count)" 0
	signal CONT "$daemon"
	archives_work
}

scenario_other_copytool_exits() {
	start_daemon
	start_mover 1
	lhsmtool_posix --hsm-root "$archive" --archive 2 "$mount" &>"$work/copytool.log" &
	copytool=$!
	at_end "kill $copytool 2>/dev/null"
	# Lustre's copytool and the embedded Lustre's log one of these once they have registered.
	eventually prints 'waiting for message from kernel|registered on' cat "$work/copytool.log"

	# When it unregisters, the MDTs drop the registration of the whole mount.
	kill "$copytool"
	wait "$copytool" || :
	archives_work
}

scenario_disabled_coordinator() {
	start_daemon
	start_mover 1
	create file
	set_coordinators disabled
	lfs hsm_archive file
	prints 'is waiting at its MDT' client file explain file
	mdt_get hsm_control hsm.agents hsm.actions | client hsm reconcile -
	prints 'CRITICAL.* is disabled' client hsm status
	set_coordinators enabled
	eventually have_flag archived file
	eventually lacks_alert waiting_at_mdts
}

# Up to Lustre 2.15, an invalid request keeps an MDT from sending the others of its list (LU-16188).
scenario_invalid_request() {
	write_listing_script hsm.max_requests hsm.loop_period hsm.active_requests hsm.agents hsm.actions
	start_daemon "reconcile_command bash $work/list-requests" "reconcile_interval_sec 5"
	start_mover 1
	create released new invalid
	archive_and_release released

	set_coordinators disabled
	lfs hsm_archive new invalid
	lfs hsm_set --noarchive invalid
	check_content released &
	local reading=$!
	eventually prints RESTORE lfs hsm_action released
	set_coordinators enabled

	wait "$reading"
	eventually have_flag archived new
	archives_work
	eventually is_healthy
}
