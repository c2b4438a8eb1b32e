# The programs that run on the Lustre servers.
# shellcheck shell=bash disable=SC2154 # The variables are set in lib.sh.

LNET_AGENT=/usr/lib/ocf/resource.d/coordinatool/lnet

metrics_of() { on "$1" "curl --silent --noproxy '*' http://127.0.0.1:32221/metrics"; }

reports_capacity() { # SERVER MDT
	local capacity
	# Read it for each attempt, because the capacity of a ZFS target changes with its pool's usage.
	capacity=$(on "$1" "lctl get_param -n 'osd-*.$2.kbytestotal'") &&
		prints "^lustre_capacity_kilobytes\{.*$2.* $capacity\$" metrics_of "$1"
}

scenario_observer() {
	server=${server_of[${mdts[0]}]}
	on "$server" "systemctl cat coordinatool-observer" >/dev/null || skip "the observer is not installed on $server"
	on "$server" "systemctl --quiet is-active coordinatool-observer" || at_end "on $server 'systemctl stop coordinatool-observer'"
	on "$server" "systemctl start coordinatool-observer"
	eventually reports_capacity "$server" "${mdts[0]}"
	# These metrics need a file in debugfs, and need lnetctl to work under the unit's restrictions.
	eventually prints '^lustre_send_count_total\{' metrics_of "$server"
	eventually prints '^lustre_lnet_mem_used [1-9]' metrics_of "$server"
	never_prints $'\e' on "$server" "journalctl --all --output cat --since @$started_at --unit coordinatool-observer"
}

scenario_lnet_check() {
	((${#servers[@]} > 1)) || skip "needs two servers"
	on "${servers[0]}" "test -x $LNET_AGENT" || skip "the agent's package is not installed on ${servers[0]}"
	peer=$(on "${servers[1]}" "lctl list_nids" | sed -n 1p)
	check() { on "${servers[0]}" "OCF_RESOURCE_INSTANCE=acceptance ${*:2} $LNET_AGENT $1"; }
	at_end "check stop"
	exits_with 7 check monitor
	check start "OCF_RESKEY_peers=$peer"
	for _ in {1..25}; do check monitor "OCF_RESKEY_peers=$peer"; done
	# No server has this network, so nothing is sent.
	exits_with 1 check monitor OCF_RESKEY_networks=tcp977
	exits_with 1 check monitor "OCF_RESKEY_peers=${peer%@*}@tcp977"
}

at_max_is() { # VALUE: on every server
	local server
	for server in "${servers[@]}"; do equal "$(on "$server" "lctl get_param -n at_max")" "$1" || return; done
}

reports_manual_at_max() { # VALUE
	on "${servers[-1]}" "lctl set_param at_max=$1" && prints "at_max is $1 on" param diff
}

scenario_param() {
	ctool fs show "$fsname" || skip "no HA manager on this host has $fsname in its configuration"
	param() { ctool fs param "$@" --fs "$fsname"; }
	! prints at_max param list >/dev/null || skip "at_max is already set on the MGS"
	before=$(on "${servers[0]}" "lctl get_param -n at_max")
	at_end "param unset at_max"
	param set at_max=$((before + 7)) --reason "acceptance test"
	eventually at_max_is $((before + 7))
	prints 'acceptance test' param get at_max
	never_prints at_max param diff
	# A server reads the MGS's new record 5 to 10 s later (mgc_requeue_thread in lustre/mgc/mgc_request.c), and that
	# overwrites a manual value once.
	eventually reports_manual_at_max $((before + 9))
	param unset at_max
	eventually at_max_is "$before"
	never_prints at_max param diff
}
