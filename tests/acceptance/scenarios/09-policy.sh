# The policy engine. It indexes the whole file system, but its rules match only one directory of the scenario.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

policy_client() { COORDINATOOL_POLICY=$work/policy.yaml client "$@"; }
has_policy_status() { prints "$1" policy_client policy status --json; }

changelog_settings() { # The masks and the names of the users, on all MDTs
	local mdt
	for mdt in "${mdts[@]}"; do
		on "${server_of[$mdt]}" "lctl get_param -n mdd.$mdt.changelog_mask" || return
		on "${server_of[$mdt]}" "lctl get_param -n mdd.$mdt.changelog_users" | awk '/^cl[0-9]/ { print $1 }' || return
	done
}

# The mask stays as it is: the default has all record types that the engine needs.
register_changelog_users() {
	local mdt
	declare -gA changelog_user=()
	at_end deregister_changelog_users
	for mdt in "${mdts[@]}"; do
		changelog_user[$mdt]=$(on "${server_of[$mdt]}" "lctl --device $mdt changelog_register -n")
	done
}

deregister_changelog_users() {
	local mdt
	for mdt in "${!changelog_user[@]}"; do
		on "${server_of[$mdt]}" "lctl --device $mdt changelog_deregister ${changelog_user[$mdt]}"
		unset "changelog_user[$mdt]"
	done
}

write_policy() { # LINE...
	local mdt users=""
	for mdt in "${mdts[@]}"; do users+="${users:+, }${mdt##*-}: ${changelog_user[$mdt]}"; done
	# With a journal of its own, the engine neither reads nor extends the site's records of deleted files.
	printf '%s\n' "mount: $mount" "changelog_user: {$users}" "mdt_max_requests: 1000" "hsm_daemon: $work/daemon.sock" \
		"state_dir: $work/index" "journal_dir: $work/policy-journal" "api_socket: $work/policy.sock" "$@" >"$work/policy.yaml"
}

start_engine_without_rules() {
	[[ -e $mount/.coordinatool-policy ]] || at_end "rm -rf '$mount/.coordinatool-policy'"
	mkdir "$work/policy-journal"
	write_policy
	drop_in "$POLICY_UNIT" "COORDINATOOL_POLICY=$work/policy.yaml" "COORDINATOOL_CONF=$work/daemon.conf"
	systemctl start "$POLICY_UNIT"
	eventually has_policy_status '"complete":true|"standby":"'
	! has_policy_status '"standby":"' >/dev/null || skip "another policy engine is active on $fsname"
}

would_take_only() { # RULE FILE...
	local paths
	paths=$(policy_client policy preview --rule "$1" --list --json | sed -n 's/.*"path":"\([^"]*\)".*/\1/p') &&
		equal "$(sort <<<"$paths")" "$(printf '%s\n' "${@:2}" | sort)"
}

scenario_policy_engine() {
	systemctl cat "$POLICY_UNIT" &>/dev/null || skip "coordinatool-policy is not installed"
	start_daemon "destination 1 $archive"
	start_mover 1
	changelogs_before=$(changelog_settings)
	register_changelog_users

	# The rules would take these two files if they ignored their conditions.
	create other-new other-archived
	client file archive --wait other-archived

	# The engine finds the first files by its scan, and the others in the changelogs.
	mkdir managed
	cd managed || return
	files_on_all_mdts 1 scanned
	managed=("${files[@]}")
	start_engine_without_rules
	files_on_all_mdts 1 logged
	managed+=("${files[@]}")

	# No rule acts before its preview has listed exactly our files. The release rule runs only on request.
	condition="path under \"${PWD#"$mount"/}\""
	write_policy "exclude: path not under \"${directory#"$mount"/}\"" "rules:" \
		"- {name: archive, action: archive, when: '$condition', archive_id: 1, quiet: 1s, every: 2s}" \
		"- {name: release, action: release, when: '$condition', every: 1y}"
	policy_client policy check
	eventually would_take_only archive "${managed[@]}"

	# Like `rsync -a`, another client sets back an mtime that the engine's client has cached.
	touch -d @1000000000 "$(on_second_mount "${managed[-1]#"$PWD"/}")"
	systemctl reload "$POLICY_UNIT"
	eventually have_flag archived "${managed[@]}"
	eventually holds_requests 0

	# A release rule is a dry run until it is enabled.
	eventually would_take_only release "${managed[@]}"
	policy_client policy run release --wait --timeout "${timeout_s}s"
	lack_flag released "${managed[@]}"
	policy_client policy enable release
	policy_client policy run release --wait --timeout "${timeout_s}s"
	have_flag released "${managed[@]}"
	equal "$(stat -c %Y "${managed[-1]}")" 1000000000

	# One file is deleted while the archive has its only data.
	rm "${managed[-1]}"
	policy_client undelete "${managed[-1]}"
	have_flag released "${managed[-1]}"
	check_content "${managed[@]}"

	lack_flag archived ../other-new
	lack_flag released ../other-archived
	eventually has_policy_status '"alerts":\[\]'

	systemctl stop "$POLICY_UNIT"
	deregister_changelog_users
	equal "$(changelog_settings)" "$changelogs_before"
}
