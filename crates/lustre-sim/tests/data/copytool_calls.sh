#!/bin/bash
# Prints the results of the daemon's own ioctls and of the MDT parameters that it reads, in every state of the coordinator.
# real/copytool_calls.txt is the output on a real Lustre with two MDTs; the embedded Lustre must print the same.
#
# Usage: copytool_calls.sh MOUNT COPYTOOL_IOCTL FSNAME
# COPYTOOL_IOCTL is copytool_ioctl.c, compiled. `lctl` must reach MDT 0. No other copytool may be registered.
export LC_ALL=C mdt=mdt.$3-MDT0000
cd "$1" || exit 1
echo data >copytool-calls && sync copytool-calls || exit 1

control() { # VALUE [RESULTING_STATE]
	lctl set_param "$mdt.hsm_control=$1" &>/dev/null || printf 'rejected, '
	for _ in {1..100}; do
		[[ $(lctl get_param -n "$mdt.hsm_control") != "${2:-$1}" ]] || break
		sleep 0.1
	done
	lctl get_param -n "$mdt.hsm_control"
}
# Without the parts that differ between file systems.
show() { lctl get_param "$mdt.$1" 2>&1 | sed -E "s/$mdt/MDT/; s/uuid=[^ ]*/uuid=UUID/" | paste -sd '|'; }
action() { lfs hsm_action copytool-calls; }
request() { lfs "hsm_$1" copytool-calls 2>&1 && echo ok; }
export -f control show action request

"$2" "$1" <<'END'
# The MDTs
device
count
statfs 0
statfs 1
statfs 2
statfs 63
statfs 64
# Registration
run show hsm.agents
run show hsm.active_requests
unregister
register
register
run show hsm.agents
# A request that the MDT does not have
select copytool-calls
progress
end 5
# A request from start to end
run request archive
receive
progress
run action
end 5
progress
end 5
run action
# A cancelled request
run request archive
receive
run request cancel
receive
progress
end 125
run action
# A disabled coordinator
run control disabled
select .
restore
unregister
register
run control enabled
run control enabled
# A stopped coordinator
run control shutdown stopped
run show hsm.agents
run show hsm.active_requests
run control shutdown stopped
run control disabled stopped
select .
restore
select copytool-calls
progress
end 5
unregister
register
run control enabled
run show hsm.agents
select .
restore
register
unregister
run show hsm.agents
END
lctl set_param "$mdt.hsm_control=purge" >/dev/null
rm copytool-calls
