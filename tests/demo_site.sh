#!/bin/bash
# Sets up a site of 14 simulated hosts on this machine with `ctool setup`, renews its certificates, and
# powers off a host. It needs root. On Debian, it first installs the programs that the hosts need.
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

. tests/install_packages.sh
install_programs curl:curl etcd:etcd-server etcdctl:etcd-client ip:iproute2 openssl:openssl \
	redis-sentinel:redis-sentinel redis-server:redis-server /usr/bin/python3:python3

[[ -n ${COORDINATOOL_TEST_BUILT:-} ]] || xtask/run build
exec tests/site/story.py --programs "${CARGO_TARGET_DIR:-target}/debug" "$@"
