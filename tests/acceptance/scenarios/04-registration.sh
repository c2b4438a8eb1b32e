# MDTs drop the daemon's registration without notifying it.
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
