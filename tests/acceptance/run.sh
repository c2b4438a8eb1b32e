#!/bin/bash
# Runs user-level scenarios against a mounted Lustre, through the installed programs and systemd units.
# Use a TEST file system: the scenarios stop HSM coordinators, change MDT parameters and move targets. See docs/internals/acceptance.md.
#
#   tests/acceptance/run.sh --mount DIR --second-mount DIR --server HOST... [OPTION...] [SCENARIO...]
#
# --mount DIR             a client mount on this host
# --second-mount DIR      another client mount of the same file system on this host
# --server HOST           a Lustre server, named as in the HA configuration; repeat it for each
# --mover PROGRAM         coordinatool-mover (default), or lhsmtool_posix with the preload library
# --on COMMAND            runs `COMMAND HOST 'shell line'` as root on a server (default: ssh)
# --restart-mdt COMMAND   restarts MDT 0; without it, the scenario mdt_restart is skipped
# --crash-server COMMAND  crashes the server "$1", which the HA manager then POWERS OFF; without it, the
#                         scenarios oss_crash and mds_crash are skipped
# --read COMMAND          prints a file, waiting for its restore if it is released (default: cat)
# --timeout SECONDS       how long to wait for each expected state (default: 120)
# --no-skips              count a skipped scenario as a failure
# --list                  print the names of the scenarios
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/acceptance/lib.sh
. "$here/lib.sh"
for file in "$here"/scenarios/*.sh; do
	# shellcheck source=/dev/null
	. "$file"
done
mapfile -t all < <(sed -n 's/^scenario_\([a-z_]*\)() {$/\1/p' "$here"/scenarios/*.sh)

usage_error() { echo "$0: $*" >&2; exit 2; }
chosen=() no_skips=""
while (($#)); do
	case $1 in
	--mount) mount=${2:?--mount needs a directory}; shift 2 ;;
	--second-mount) second_mount=${2:?--second-mount needs a directory}; shift 2 ;;
	--server) servers+=("${2:?--server needs a host}"); shift 2 ;;
	--mover) mover=${2:?--mover needs a program}; shift 2 ;;
	--on) read -ra remote_shell <<<"${2:?--on needs a command}"; shift 2 ;;
	--restart-mdt) export restart_mdt=${2:?--restart-mdt needs a command}; shift 2 ;;
	--crash-server) export crash_server=${2:?--crash-server needs a command}; shift 2 ;;
	--read) read -ra reader <<<"${2:?--read needs a command}"; shift 2 ;;
	--timeout) timeout_s=${2:?--timeout needs seconds}; shift 2 ;;
	--no-skips) no_skips=yes; shift ;;
	--list) printf '%s\n' "${all[@]}"; exit 0 ;;
	-h | --help) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit 0 ;;
	*)
		declare -F -- "scenario_$1" >/dev/null || usage_error "unknown option or scenario: $1 (see --help and --list)"
		chosen+=("$1")
		shift
		;;
	esac
done
((${#chosen[@]})) || chosen=("${all[@]}")
[[ $mount && $second_mount && ${#servers[@]} != 0 ]] || usage_error "--mount, --second-mount and --server are required"
[[ $timeout_s =~ ^[1-9][0-9]*$ ]] || usage_error "--timeout needs a number of seconds"
[[ $mover =~ ^(coordinatool-mover|lhsmtool_posix)$ ]] || usage_error "--mover must be coordinatool-mover or lhsmtool_posix"
((EUID == 0)) || usage_error "must run as root"
for program in coordinatool ctool "$mover" lhsmtool_posix lfs curl setpriv; do
	command -v "$program" >/dev/null || usage_error "$program is not installed"
done

inspect_file_system
# The scenarios would take requests away from a copytool that is in use.
registered=$(agent_count) || usage_error "cannot read mdt.*.hsm.agents on ${metadata_servers[*]}"
((registered == 0)) || usage_error "a copytool is registered with $fsname; stop it first (lctl get_param mdt.*.hsm.agents)"
[[ -z $(systemctl list-units --plain --no-legend --state=active "${units[@]}") ]] ||
	usage_error "a coordinatool unit is running for one of these mounts; stop it first"

results=$(mktemp -d /var/tmp/coordinatool-acceptance.XXXXXX)
save_mdt_settings
scenario_pid=""
finish() {
	# A background process ignores Ctrl-C. Let the scenario clean up, because it may have to power a server on.
	if [[ $scenario_pid ]]; then
		echo "Interrupted; cleaning up after $name ..." >&2
		kill "$scenario_pid" 2>/dev/null || :
		wait "$scenario_pid" || :
	fi
	stop_units
	remove_drop_ins
	restore_mdt_settings
}
trap finish EXIT
trap 'exit 130' INT TERM

passed=0 failed=0 skipped=0 inapplicable=0
for name in "${chosen[@]}"; do
	begun=$SECONDS status=0
	# Run in the background, because `set -e` has no effect inside a command that is tested with `||`.
	run_scenario "$name" >"$results/$name.log" 2>&1 </dev/null &
	scenario_pid=$!
	wait "$scenario_pid" || status=$?
	scenario_pid=""
	case $status in
	0) result=ok passed=$((passed + 1)) ;;
	"$SKIPPED") result="skipped: $(cat "$results/$name/reason")" skipped=$((skipped + 1)) ;;
	"$DOES_NOT_APPLY") result="does not apply: $(cat "$results/$name/reason")" inapplicable=$((inapplicable + 1)) ;;
	*) result=FAILED failed=$((failed + 1)) ;;
	esac
	printf '%-28s %4d s  %s\n' "$name" $((SECONDS - begun)) "$result"
	[[ ! -e $results/$name/notes ]] || sed 's/^/    /' "$results/$name/notes"
	[[ $result != FAILED ]] || tail -n 60 "$results/$name.log" | sed 's/^/    /'
done
echo "acceptance: $passed passed, $failed failed, $skipped skipped, $inapplicable not applicable"
if ((failed)); then
	echo "The logs are in $results."
	exit 1
fi
rm -rf "$results"
[[ -z $no_skips ]] || ((skipped == 0))
