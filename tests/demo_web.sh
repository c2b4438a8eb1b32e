#!/bin/bash
# A Lustre site to look at in a browser: two file systems with made-up figures, HSM with users at work, and servers that fail now
# and then. Prints the address and a login, and goes on until Ctrl-C.
#   --osts N      so many OSTs (24); each takes 1.4 MB below /tmp
#   --shots DIR   save pictures of each page instead, light, dark and on a phone (needs chromedriver)
set -euo pipefail
case " $* " in *" --help "* | *" -h "*) sed -n '2,/^set/{/^set/d;s/^# //;p}' "$0"; exit ;; esac
top=$(dirname "$0")/..
cargo build --manifest-path "$top/Cargo.toml" --workspace --lib --bins --example demo-site
exec "${CARGO_TARGET_DIR:-$top/target}/debug/examples/demo-site" "$@"
