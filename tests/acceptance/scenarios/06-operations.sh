# Administrator commands, and the daemon's request record and metrics.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

scenario_cancel() {
	start_daemon
	create by-user by-operator
	lfs hsm_archive by-user by-operator
	eventually holds_requests 2
	prints 'CRITICAL.*no connected mover' client hsm status
	lfs hsm_cancel by-user
	client request cancel -y by-operator
	eventually holds_requests 0
	eventually are_idle by-user by-operator
	lack_flag archived by-user by-operator
}

scenario_drain() {
	start_daemon
	start_mover 1
	client mover drain mover1 --wait
	create file
	lfs hsm_archive file
	eventually waits_because draining file
	prints 'mover1 is drained' client file explain file
	exits_with 3 client hsm capacity --archive 1
	client mover undrain mover1
	eventually have_flag archived file
}

scenario_full_archive() {
	mount -t tmpfs -o size=1m tmpfs "$archive"
	at_end "umount '$archive'"
	start_daemon
	start_mover 1
	exits_with 1 dd if=/dev/zero of="$archive/filler" bs=64k status=none
	files_on_all_mdts 2
	lfs hsm_archive "${files[@]}"
	eventually has_alert archive_paused
	prints 'CRITICAL.*No space left' client hsm status
	rm "$archive/filler"
	client hsm resume 1
	eventually have_flag archived "${files[@]}"
}

scenario_reports_records_and_metrics() {
	start_daemon "reporting_dir ${directory#"$mount"/}/reports" "reporting_hint job" "record_dir $work/records" \
		"count_bytes on" "metrics_listen 127.0.0.1:$((PORT + 3))"
	start_mover 1
	create file
	client hsm lock
	lfs hsm_archive --data job=7 file
	eventually prints "$(fid_of file)" cat reports/7
	client hsm unlock
	eventually have_flag archived file
	size=$(stat --format %s file)
	eventually prints "\"size\": *$size" client request history --since 1h --json
	prints "^lustre_hsm_bytes_total.*ARCHIVE.* $size\$" curl --silent --noproxy '*' "http://127.0.0.1:$((PORT + 3))/metrics"
}
