# Sourced by test scripts from the repository root.
# shellcheck shell=bash

# `install_packages PACKAGE...` installs Debian packages. It ends the script unless that runs as root on Debian.
install_packages() {
	(($#)) || return 0
	if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
		echo "$0: needs $*" >&2
		exit 1
	fi

	apt-get update -q >/dev/null
	DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "$@" >/dev/null
}
