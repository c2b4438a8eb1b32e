#!/bin/bash
# Demonstrates high availability (HA) on this machine. It needs no Lustre: four agents simulate four servers.
# The demo shows how the HA manager handles servers that crash, hang and return, and explains each step.
#
#     -v        list every start and stop of a resource at the end
#     --shell   open a shell on the cluster, to try `ctool` yourself
#     --disks   open a shell with two servers and blank disks, to create a file system
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
site=()
[[ ${1-} == --disks ]] && site=(lustre-sim-site)
build coordinatool/daemon,coordinatool/agent,coordinatool/client \
	coordinatool coordinatool-agent coordinatool-client ctool halo ha-demo "${site[@]}"
exec "$programs/ha-demo" "$@"
