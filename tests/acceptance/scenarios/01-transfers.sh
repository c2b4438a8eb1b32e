# Archive, release, restore and remove, with lfs and with ctool.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

scenario_round_trip() {
	start_daemon
	start_mover 1
	files_on_all_mdts 2
	archive_and_release "${files[@]}"
	have_flag released "${files[@]}"
	check_content "${files[@]}"
	eventually completed_once RESTORE "${files[@]}"
	copy=$(copy_of "${files[0]}")
	lfs hsm_remove "${files[0]}"
	eventually lack_flag archived "${files[0]}"
	test ! -e "$copy"
	eventually is_healthy
}

# Before Lustre 2.16, the OSTs would defer both the write and the resync for good (LU-14642).
scenario_mirrored_file() {
	start_daemon
	start_mover 1
	for file in written resynced; do
		touch "$file"
		lfs mirror extend -N "$file"
		create "$file"
	done
	archive_and_release written resynced
	check_content written resynced
	timeout "$timeout_s" dd of=written conv=notrunc,fsync status=none < <(content_of written)
	timeout "$timeout_s" lfs mirror resync resynced
	check_content written resynced
}

# The mover's client still caches the later mtime, which a close would send to the MDT.
scenario_restore_keeps_an_earlier_mtime() {
	start_daemon
	start_mover 1
	create file
	archive_and_release file
	touch -d @1000000000 "$(on_second_mount file)"
	check_content "$(on_second_mount file)"
	eventually completed_once RESTORE file
	equal "$(stat -c %Y file)" 1000000000
}

scenario_file_commands() {
	start_daemon
	start_mover 1
	mkdir -p run/input
	create run/a run/input/b 'run/input/c d'
	client file archive --wait -r run
	have_flag archived run/a run/input/*
	client file release -r run
	have_flag released run/a run/input/*
	# A FID, a name with a Windows line end, and a line of lfs hsm_state.
	{ lfs path2fid run/a; printf 'run/input/b\r\n'; lfs hsm_state 'run/input/c d'; } >"$work/list"
	client file restore --timeout "${timeout_s}s" --from-file "$work/list"
	lack_flag released run/a run/input/*
	check_content run/a run/input/*
	client file remove --wait run/a
	lack_flag archived run/a
}

scenario_unprivileged_restore() {
	start_daemon
	start_mover 1
	create own
	chown "$USER_ID:$USER_ID" own
	archive_and_release own
	as_user ctool file restore --timeout "${timeout_s}s" own
	lack_flag released own
}

scenario_wait_without_a_request() {
	start_daemon
	start_mover 1
	create file
	archive_and_release file
	exits_with 1 client file wait --timeout "${timeout_s}s" file
}

scenario_tls() {
	ctool psk new "$work/psk"
	start_daemon "tls on" "tls_port $((PORT + 1))" "plain off" "psk_file $work/psk"
	start_mover 1
	create file
	archive_and_release file
	check_content file
}
