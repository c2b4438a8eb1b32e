#!/bin/bash
# Runs a command or a shell on a simulated host, as on its console. It must run in the namespaces of the lab.
set -eu
# The exit code of ssh(1) for a host that it cannot reach.
init=$(cat "/run/init-$1" 2>/dev/null) || { echo "$1 is off" >&2; exit 255; }
shift

# `script` gives an interactive shell a terminal of its own, with job control.
shell='exec bash'
[[ ! -t 0 ]] || shell='exec script -qec bash /dev/null'

# A reboot stops all processes of the host for a moment. If nsenter were their parent, it would stop itself for good, and
# its unreaped child would block the reboot. So `sh` is the parent.
exec nsenter --target "$init" --mount --uts --ipc --net --pid --cgroup --no-fork sh -c '"$@"; exit' sh \
	env -i HOME=/root LANG=C.UTF-8 TERM="${TERM:-dumb}" PATH=/usr/local/bin:/usr/sbin:/usr/bin \
	bash --norc -c "cd; set -a; . /etc/environment; set +a; ${*:-$shell}"
