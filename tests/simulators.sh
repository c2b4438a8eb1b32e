#!/bin/bash
# The simulators over fixed seeds; every tenth is run again, and must repeat. A change that is not meant to change behaviour
# leaves the fingerprints as they are. One that is meant to puts the new ones here.
set -euo pipefail
cd "$(dirname "$0")/.."

check() { # SIMULATOR SEEDS FINGERPRINT
	local report status=0
	report=$(cargo run --profile sim -p coordinatool-sim -- "$1" --seeds "$2" --twice 10) || status=$?
	echo "$report"
	((status == 0)) || exit "$status"
	grep -q "^fingerprint *$3\$" <<<"$report" || { echo "$0: $1 behaves differently: its fingerprint was $3" >&2; exit 1; }
}

check hsm 20000 0xabfc5d6268b1a43d
check ha 10000 0x9dd7e8624c504b8e
check jobs 3000 0xf4640faa7381ed0c
