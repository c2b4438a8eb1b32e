# shellcheck shell=sh disable=SC2043,SC2231
# An installation starts no service, because a second coordinator or manager would be worse than none. An upgrade
# restarts none, because the services must be restarted in a specific order.
if [ "$1" = configure ] && [ -z "${DPKG_ROOT:-}" ]; then
	# An earlier version may have enabled a unit with fewer links than it now asks for.
	for unit in NAMES; do
		for link in /etc/systemd/system/multi-user.target.wants/$unit; do
			[ ! -e "$link" ] || systemctl --quiet --no-reload enable "${link##*/}" || true
		done
	done
	[ ! -d /run/systemd/system ] || systemctl --system daemon-reload || true
fi
