# Sourced by test scripts from the repository root.
# shellcheck shell=bash

# `install_programs PROGRAM:PACKAGE...` installs the Debian package of each program that is missing. If one is missing,
# it ends the script unless that runs as root on Debian.
install_programs() {
	local pair packages=()
	for pair; do
		command -v "${pair%:*}" >/dev/null || packages+=("${pair#*:}")
	done
	((${#packages[@]})) || return 0

	if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
		echo "$0: needs ${packages[*]}" >&2
		exit 1
	fi
	apt-get update -q >/dev/null
	DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${packages[@]}" >/dev/null
}
