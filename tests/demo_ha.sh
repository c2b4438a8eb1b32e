#!/bin/bash
# High availability on this machine, without Lustre: four agents that each play a server, and managers. Tells what happens when
# servers die and come back, and why that matters to a site; -v lists every start and stop at the end. --shell opens a shell to
# try commands in; --disks opens one with two servers and blank disks, to make a file system on.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
site=()
[[ ${1-} == --disks ]] && site=(lustre-sim-site)
build coordinatool/daemon,coordinatool/agent,coordinatool/client "${site[@]}" -- \
	coordinatool coordinatool-agent coordinatool-client halo ha-demo "${site[@]}"
exec "$programs/ha-demo" "$@"
