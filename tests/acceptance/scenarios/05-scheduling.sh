# Placement and order of requests.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

enqueue() { # LFS_ARGUMENT...: waits until the daemon has the request, so that the order of arrival is known
	lfs "$@"
	queued=$((${queued:-0} + 1))
	eventually holds_requests "$queued"
}

scenario_placement_by_hint() {
	start_daemon "archive_on_hosts tag=b mover2"
	start_mover 1
	create file
	lfs hsm_archive --data tag=b file
	eventually waits_because 'hosts?_absent' file
	prints 'waiting: .*mover2' client file explain file
	start_mover 2
	eventually prints 'ARCHIVE +1 +mover2' client request history file
}

scenario_batches() {
	start_daemon "batch_archives_slices_sec 1 0" "max_archive 1"
	create a1 b1 a2 b2
	for file in a1 b1 a2 b2; do enqueue hsm_archive --data "tag=${file:0:1}" $file; done
	start_mover 1
	eventually completed_in_order ARCHIVE a1 a2 b1 b2
}

scenario_priorities() {
	start_daemon "priorities on" "bulk_hint class=bulk" "max_restore 1"
	start_mover 1
	create bulk urgent
	archive_and_release bulk urgent
	client hsm lock
	enqueue hsm_restore --data class=bulk bulk
	enqueue hsm_restore urgent
	client hsm unlock
	eventually completed_in_order RESTORE urgent bulk
}

scenario_fair_share() {
	start_daemon "fair_share uid" "max_archive 1"
	create root1 root2 root3 user1
	chown "$USER_ID" user1
	lfs hsm_archive root1 root2 root3 user1
	eventually prints '^user root +3' client hsm top
	eventually prints '^user (nobody|65534) +1' client hsm top
	start_mover 1
	eventually completed_once ARCHIVE root1 root2 root3 user1
	# The user waits for at most one of root's requests. That can be any of them, because requests that have been
	# queued for 10 seconds are dispatched in the order in which the MDT confirms them.
	prints '^(root. )?user1' completed ARCHIVE root1 root2 root3 user1
}

scenario_tape_order() {
	cat >"$work/locator" <<END
#!/bin/sh
while read -r fid _; do grep -F "\$fid" "$work/tapes"; done
END
	chmod +x "$work/locator"
	create first second third
	position=0
	for file in first second third; do echo "$(lfs path2fid $file) TAPE1 - $((++position))"; done >"$work/tapes"
	start_daemon "locator command $work/locator" "tape_wait_ms 600000" "tape_wait_most 3" "max_restore 1"
	start_mover 1
	archive_and_release first second third
	lfs hsm_restore third first second
	eventually completed_in_order RESTORE first second third
}

scenario_restore_ahead() {
	start_daemon "restore_ahead directory" "restore_ahead_full 100%"
	start_mover 1
	create f1 f2 f3 f4
	archive_and_release f1 f2 f3 f4
	check_content f1 f2
	eventually lack_flag released f3 f4
}

scenario_limits() {
	start_daemon "limit_hint project=big rate=1/h"
	start_mover 1
	create big1 big2 other
	lfs hsm_archive --data project=big big1 big2
	lfs hsm_archive other
	eventually have_flag archived big1 other
	eventually waits_because limit big2
	prints 'waiting: .*project=big' client file explain big2
	client request cancel --all -y
	eventually are_idle big2
	lack_flag archived big2
}
