#!/bin/bash
# Sets up a site of 14 simulated hosts on this machine with `ctool setup`, renews its certificates, and
# powers off a host. It needs root, and the Debian packages python3, iproute2, redis-server, redis-sentinel,
# etcd-server, curl and openssl.
#
#     --full    run all scenarios, including the loss of each host
#     --shell   open a shell on a site that is not set up yet, to follow docs/start/site.md yourself
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/demo_build.sh
if ((EUID != 0)); then
	echo "$0: needs root, to create the hosts' namespaces" >&2
	exit 1
fi
[[ -n ${COORDINATOOL_TEST_BUILT:-} ]] || xtask/run build
exec tests/site/story.py --programs "${CARGO_TARGET_DIR:-target}/debug" "$@"
