# Lost and damaged copies, and requests that would destroy data.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

scenario_missing_copy() {
	start_daemon
	start_mover 1
	create file
	archive_and_release file
	copy=$(copy_of file)
	mv "$copy" "$work/copy"
	exits_with 1 client file restore --timeout "${timeout_s}s" file
	eventually has_alert copy_missing
	mv "$work/copy" "$copy"
	client request retry --all --wait
	check_content file
	eventually is_healthy
}

scenario_truncated_copy() {
	start_daemon
	start_mover 1
	create file
	archive_and_release file
	truncate --size 1000 "$(copy_of file)"
	exits_with 1 client file restore --timeout "${timeout_s}s" file
	eventually has_alert copy_missing
	have_flag released file
}

scenario_outdated_copy() {
	uses_own_mover || does_not_apply "only coordinatool-mover can recognize an outdated copy"
	start_daemon
	start_mover 1
	# Another name of the same length gives other content of the same size.
	content_of past >file
	client file archive --wait file
	cp -a "$(copy_of file)" "$work/backup"
	create file
	eventually have_flag dirty file
	client file archive --wait file
	release file
	mv "$work/backup" "$(copy_of file)"
	exits_with 1 client file restore --timeout "${timeout_s}s" file
	eventually has_alert copy_missing
	have_flag released file
}

scenario_file_flagged_lost() {
	start_daemon
	start_mover 1
	create file
	client file archive --wait file
	rm "$(copy_of file)"
	lfs hsm_set --lost file
	client file archive --wait file
	cmp "$(copy_of file)" file
}

# Lustre 2.15 itself would release the file, and could drop a write that arrives at that moment.
scenario_release_spares_a_writer() {
	start_daemon
	start_mover 1
	create file
	client file archive --wait file
	eventually are_idle file
	{ exits_with 1 client file release file; } 7>>"$(on_second_mount file)"
	# shellcheck disable=SC2094 # The open descriptor is the writer.
	{ exits_with 1 client file release file; } 7>>file
	lack_flag released file
	eventually client file release file
	check_content file
}

scenario_mover_without_its_archive() {
	start_daemon "max_restore 1"
	start_mover 1
	files_on_all_mdts 3
	archive_and_release "${files[@]}"
	mkdir "$work/unmounted"
	start_mover 2 "$work/unmounted"
	client file restore --timeout "${timeout_s}s" "${files[@]}"
	check_content "${files[@]}"
	lacks_alert copy_missing
	if uses_own_mover; then
		eventually has_alert archive_unavailable
		prints 'mover2 .*is unavailable' client mover list
	else
		# Check that the faulty mover received a restore; otherwise the scenario proves nothing.
		eventually prints 'No such file' journal "${mover_unit[2]}"
	fi
}

scenario_remove_of_a_released_file() {
	start_daemon
	start_mover 1
	create file
	client file archive --wait file
	client hsm lock
	lfs hsm_remove file
	eventually holds_requests 1
	lfs hsm_release file
	client hsm unlock
	eventually holds_requests 0
	check_content file
}

scenario_second_daemon() {
	start_daemon
	start_mover 1
	write_configuration second $((PORT + 2))
	drop_in "$second_daemon" "COORDINATOOL_CONF=$work/second.conf"
	exits_with 1 systemctl start "$second_daemon"
	prints '^failed$' systemctl is-active "$second_daemon"
	eventually prints "pid $(main_pid "$daemon")\) is already serving" journal "$second_daemon"
	prints 'as a second daemon and was refused' client hsm status
	is_registered
	create file
	client file archive --wait file
	# Once the first daemon has stopped, the second one may serve.
	systemctl stop "$daemon"
	systemctl start "$second_daemon"
}
