#!/bin/bash
# Runs user-level scenarios against a mounted Lustre, through the installed programs and systemd units.
# Use a TEST file system: the scenarios stop HSM coordinators and change MDT parameters. See docs/dev/acceptance.md.
#
#   tests/acceptance/run.sh --mount DIR --second-mount DIR --server HOST... [OPTION...] [SCENARIO...]
#
# --mount DIR             a client mount on this host
# --second-mount DIR      another client mount of the same file system on this host
# --server HOST           a Lustre server; repeat it for each, and name every metadata server
# --mover PROGRAM         coordinatool-mover (default), or lhsmtool_posix with the preload library
# --on COMMAND            runs `COMMAND HOST 'shell line'` as root on a server (default: ssh)
# --restart-mdt COMMAND   restarts MDT 0; without it, the scenario mdt_restart is skipped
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
[[ $(agent_count) == 0 ]] || usage_error "a copytool is registered with $fsname; stop it first (lctl get_param mdt.*.hsm.agents)"
[[ -z $(systemctl list-units --plain --no-legend --state=active "$daemon" "$second_daemon" "${mover_unit[@]}") ]] ||
	usage_error "a coordinatool unit is running for one of these mounts; stop it first"

results=$(mktemp -d /var/tmp/coordinatool-acceptance.XXXXXX)
save_mdt_settings
finish() {
	stop_units
	remove_drop_ins
	restore_mdt_settings
}
trap finish EXIT
trap 'exit 130' INT TERM

passed=0 failed=0 skipped=0
for name in "${chosen[@]}"; do
	begun=$SECONDS status=0
	# Run in the background, because `set -e` has no effect inside a command that is tested with `||`.
	run_scenario "$name" >"$results/$name.log" 2>&1 </dev/null &
	wait $! || status=$?
	case $status in
	0) result=ok passed=$((passed + 1)) ;;
	"$SKIPPED") result="skipped: $(cat "$results/$name/skipped")" skipped=$((skipped + 1)) ;;
	*) result=FAILED failed=$((failed + 1)) ;;
	esac
	printf '%-28s %4d s  %s\n' "$name" $((SECONDS - begun)) "$result"
	[[ $result != FAILED ]] || tail -n 60 "$results/$name.log" | sed 's/^/    /'
done
echo "acceptance: $passed passed, $failed failed, $skipped skipped"
if ((failed)); then
	echo "The logs are in $results."
	exit 1
fi
rm -rf "$results"
[[ -z $no_skips ]] || ((skipped == 0))
