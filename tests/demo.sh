#!/bin/bash
# Demonstrates hierarchical storage management (HSM) on this machine. It needs no Lustre: it runs an embedded
# Lustre, the daemon, and two movers, and explains each step. It damages a copy to show that the checksum
# catches it, and runs an unmodified copytool as the alternative to coordinatool-mover. Another step
# shows a standby daemon taking over. It needs redis-server, which this script installs when it runs as root
# on Debian. Without redis-server, that step is skipped. Finally, the policy engine archives and releases
# files while users fill a small file system, and brings back a deleted tree. As root, the demo then destroys
# that file system, and rebuilds it from its archive.
#
#     -v        list every file and request at the end
#     --shell   open a shell on a site with simulated users, to try `ctool` yourself
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
build coordinatool/hsm-daemon,coordinatool/hsm-client \
	coordinatool coordinatool-client coordinatool-mover coordinatool-policy ctool lustre-sim lustre-sim-copytool hsm-demo
if [[ " $* " != *" --shell "* ]] && ! command -v redis-server >/dev/null && ((EUID == 0)) && command -v apt-get >/dev/null; then
	echo "Installing the package redis-server, which the takeover needs ..."
	{ apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq -y install --no-install-recommends redis-server; } >/dev/null ||
		echo "Cannot install redis-server." >&2
fi
exec "$programs/hsm-demo" "$@"
