#!/bin/bash
# A Lustre site to look at in a browser: two file systems whose figures move, on servers that are played by files. Prints the
# address and a login, and goes on until Ctrl-C.
#
#   tests/demo_web.sh [OSTS [SERVERS]]     default: 24 on 4
set -euo pipefail
cd "$(dirname "$0")/.."
case " $* " in *" --help "* | *" -h "*) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p}' "$0"; exit ;; esac
cargo build -p coordinatool-web -p coordinatool-observer --bins --example demo-site
exec "${CARGO_TARGET_DIR:-target}/debug/examples/demo-site" "$@"
