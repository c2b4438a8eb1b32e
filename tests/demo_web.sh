#!/bin/bash
# Runs the web UI for a simulated Lustre site: two file systems with generated metrics, HSM with simulated
# users and a policy engine, and servers that fail occasionally. Prints the address and a login, and runs
# until you press Ctrl-C.
#
#     --osts N           number of OSTs (default 24); each uses up to 2.8 MB under /tmp
#     --incident NAME    play one incident: slow-ost, stalled-ost, metadata-storm, full-ost, server-crash,
#                        silent-observer, failing-disk or archive-full
#     --shots DIR        save light, dark and phone screenshots of each page and exit (needs chromedriver)
#     --dashboard FILE   save a screenshot of the dashboard and exit (needs chromedriver)
set -euo pipefail
case " $* " in *" --help "* | *" -h "*) sed -n '2,/^set/{/^set/d;s/^# \?//;p}' "$0"; exit ;; esac
top=$(dirname "$0")/..
"$top/xtask/run" build
exec "${CARGO_TARGET_DIR:-$top/target}/debug/examples/demo-site" "$@"
