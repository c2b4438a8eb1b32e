#!/bin/bash
# Runs all test programs of the workspace, side by side those that wait more than they compute. For tests/run.sh.
# Says how long each took, and shows the output of those that fail. All output is in target/test-logs.
set -euo pipefail

case ${1:-} in
--note) # DIRECTORY PROGRAM: cargo calls this in place of a test program, with the directory and variables that it needs.
	printf '%s\ncd %q && exec %q\n' "$(export -p)" "$PWD" "$3" >"$2/${3##*/}"
	exit
	;;
--run) # NOTE
	name=${2##*/} result=ok TIMEFORMAT='%0R %0U %0S'
	log=target/test-logs/$name.log
	times=$({ time bash "$2" </dev/null &>"$log"; } 2>&1) || result=FAILED
	read -r real user system <<<"${times##*$'\n'}"
	[[ $result == ok ]] || cat "$log"
	printf '%-7s %-24s %4d s, %3d s of CPU: %s\n' "$result" "${name%-*}" "$real" $((user + system)) \
		"$(grep -ao '[0-9]* passed; [0-9]* failed' "$log" | tail -n 1)"
	[[ $result == ok ]]
	exit
	;;
esac

cd "$(dirname "$0")/.."
self=$PWD/tests/side_by_side.sh notes=$(mktemp -d)
trap 'rm -rf "$notes"' EXIT
rm -rf target/test-logs
mkdir -p target/test-logs
host=$(rustc -vV | sed -n 's/^host: //p')
cargo test --workspace --tests --quiet --config "target.$host.runner = ['$self', '--note', '$notes']"

# These keep all processors busy, so that heartbeats in other tests would be late. And Chromium (page) drops its connections
# whenever another test adds a network interface.
alone='/(coordinatool|fuzz|properties|page|seeds|embedded|preload|stress)-[0-9a-f]+$'
run() { xargs -d '\n' -n 1 -P "$1" "$self" --run; }
failed=""
printf '%s\n' "$notes"/* | grep -E "$alone" | run 1 || failed=yes
printf '%s\n' "$notes"/* | grep -vE "$alone" | run "${COORDINATOOL_TEST_JOBS:-2}" || failed=yes
[[ -z $failed ]] || { echo "Tests have failed: see FAILED above." >&2; exit 1; }
