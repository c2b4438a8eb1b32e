#!/bin/bash
# High availability on this machine, without Lustre: four agents that each play a server, and managers. Tells what happens when
# servers die and come back, and why that matters to a site; -v lists every start and stop at the end. --shell opens a shell to
# try commands in.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
build coordinatool/daemon,coordinatool/agent,coordinatool/client -- \
	coordinatool coordinatool-agent coordinatool-client halo ha-demo
exec "$programs/ha-demo" "$@"
