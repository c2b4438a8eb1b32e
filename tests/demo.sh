#!/bin/bash
# Demonstrates hierarchical storage management (HSM) on this machine. It needs no Lustre: it runs an embedded
# Lustre, the daemon, and two movers with an unmodified copytool, and explains each step.
#
#     -v        list every file and request at the end
#     --shell   open a shell on a site with simulated users, to try `ctool` yourself
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
build coordinatool/hsm-daemon,coordinatool/hsm-client \
	coordinatool-preload lustre-sim lustre-sim-liblustreapi lustre-sim-copytool -- \
	coordinatool coordinatool-client ctool lustre-sim lustre-sim-copytool hsm-demo
exec "$programs/hsm-demo" "$@"
