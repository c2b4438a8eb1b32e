# shellcheck shell=sh disable=SC2043,SC2086
# As with Debian's own packages, a removed service stays enabled until its package is purged.
if [ "$1" = purge ]; then
	for unit in NAMES; do
		rm -f "${DPKG_ROOT:-}"/etc/systemd/system/*.wants/$unit
	done
fi
if { [ "$1" = remove ] || [ "$1" = purge ]; } && [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]; then
	systemctl --system daemon-reload || true
fi
