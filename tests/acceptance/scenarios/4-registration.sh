# MDTs drop the daemon's registration without notifying it.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

archives_work() {
	files_on_all_mdts 1
	client file archive --timeout "${timeout_s}s" "${files[@]}"
	is_registered
}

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
	kill -STOP "$(main_pid "$daemon")"
	set_coordinators stopped
	set_coordinators enabled
	equal "$(agent_count)" 0
	kill -CONT "$(main_pid "$daemon")"
	archives_work
}

scenario_other_copytool_exits() {
	start_daemon
	start_mover 1
	# Whether this copytool unregisters or is killed, the registration of the whole mount is dropped.
	exits_with 124 timeout 5 lhsmtool_posix --hsm-root "$archive" --archive 2 "$mount"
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
	eventually never_prints 'waiting at the MDTs' client hsm status
}
