# An active HSM daemon and its standby, on the two mounts of this host.
# shellcheck shell=bash disable=SC2154,SC2034 # The variables are set and used in lib.sh.

remove_new_epoch_files() {
	local file
	for file in "$mount"/.coordinatool/epochs-*; do [[ " $epoch_files " == *" $file "* ]] || rm -f "$file"; done
}

start_active_and_standby() {
	start_redis
	write_listing_script hsm.active_request_timeout hsm.agents hsm.active_requests
	# Each new redis gets another file, which the daemons leave behind.
	epoch_files=$(echo "$mount"/.coordinatool/epochs-*)
	at_end remove_new_epoch_files

	# A busy host can stall for longer than the default timeout, which would cause a takeover of its own.
	local settings=("failover on" "failover_timeout_ms 10000" "redis_host $work/redis.sock"
		"reconcile_command bash $work/list-requests" "${IN_FLIGHT_SETTINGS[@]}")

	# Both addresses belong to this host, and each daemon listens on the first one of its list.
	start_daemon "host 127.0.0.1,127.0.0.2" "${settings[@]}"
	write_configuration second "$PORT" "host 127.0.0.2,127.0.0.1" "${settings[@]}"
	drop_in "$second_daemon" "COORDINATOOL_CONF=$work/second.conf"
	systemctl start "$second_daemon"
	eventually has_healthy_standby
	# The standby has not registered.
	is_registered
	start_mover 1
}

has_healthy_standby() { equal "$(json_fields client hsm status | grep -cE '^failover\.daemons\.[0-9]+\.healthy true$')" 2; }

wait_until_active() { # daemon|second: `client` then talks to that daemon
	active_daemon=$1
	eventually prints '^failover.role active$' json_fields client hsm status
	eventually client mover list
}

# systemd would start a killed daemon again before its standby has taken over.
prevent_restart() { # UNIT
	local file=/run/systemd/system/$1.d/acceptance-restart.conf
	mkdir -p "${file%/*}"
	printf '[Service]\nRestart=no\n' >"$file"
	at_end "rm -f '$file'; systemctl daemon-reload"
	systemctl daemon-reload
}

check_stop_leaves_no_registration() {
	systemctl stop "$daemon" "$second_daemon"
	equal "$(agent_count)" 0
}

scenario_standby_switchover() {
	start_active_and_standby
	start_requests before
	client hsm switchover
	wait_until_active second
	add_archives after
	eventually holds_all_requests
	# The first daemon has ended its registration.
	eventually is_registered

	resume_mover
	wait_for_requests
	check_requests_completed_once
	check_copies
	eventually has_healthy_standby
	eventually is_healthy
	check_stop_leaves_no_registration
}

scenario_standby_takeover() {
	prevent_restart "$daemon"
	start_active_and_standby
	start_requests before
	signal KILL "$daemon"
	# Up to Lustre 2.17.0, the MDTs can still send these requests to the dead daemon.
	add_archives meanwhile
	wait_until_active second
	eventually holds_all_requests

	resume_mover
	wait_for_requests
	check_requests_completed_once
	check_copies

	# The killed daemon returns as the standby, and takes over when the active one is stopped.
	systemctl start "$daemon"
	eventually has_healthy_standby
	prints '^failover.role active$' json_fields client hsm status
	systemctl stop "$second_daemon"
	wait_until_active daemon
	archives_work
	check_stop_leaves_no_registration
}
