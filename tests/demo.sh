#!/bin/bash
# Hierarchical storage management on this machine, without Lustre: an embedded Lustre, the daemon, and two movers that run an
# unmodified copytool. Tells what happens, and why that matters to a site; -v lists every file and request at the end.
# --shell opens a shell to try commands in, on a site with users at work.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
build coordinatool/hsm-daemon,coordinatool/hsm-client \
	coordinatool-preload lustre-sim lustre-sim-liblustreapi lustre-sim-copytool -- \
	coordinatool coordinatool-client lustre-sim lustre-sim-copytool hsm-demo
exec "$programs/hsm-demo" "$@"
