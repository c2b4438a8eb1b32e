# Sourced by the site tests from the repository root.
# shellcheck shell=bash
. tests/install_packages.sh
. xtask/settings.sh

# `prepare_site` installs the tools, and builds the programs, their Debian packages and the hosts' image. It sets
# `site_build` to the directory of the last two, and `lab_options` to the options of the scripts in tests/site.
prepare_site() {
	if ((EUID != 0)); then
		echo "$0: needs root, to start the hosts' containers" >&2
		exit 1
	fi
	install_programs dh:debhelper dpkg-buildpackage:dpkg-dev ip:iproute2 journalctl:systemd mmdebstrap:mmdebstrap \
		pgrep:procps rsync:rsync systemd-nspawn:systemd-container /usr/bin/python3:python3

	local target image_builder
	target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
	site_build=$target/site
	tests/site/image.sh "$site_build/image" &
	image_builder=$!
	rm -rf "$site_build/packages"
	packaging/build.sh deb --profile dev --out "$site_build/packages" >/dev/null
	wait "$image_builder"

	# shellcheck disable=SC2034 # Used by the script that sources this file.
	lab_options=(--programs "$target/debug" --build "$site_build")
}

# `download_valkey` puts the packages of Valkey, which Debian 12 has only among its backports, next to the image.
download_valkey() (
	local directory=$site_build/valkey mirror
	! compgen -G "$directory/valkey-server_*.deb" >/dev/null || return 0
	mkdir -p "$directory/lists/partial"
	cd "$directory" || exit

	read -r _ mirror _ <"$site_build/image/etc/apt/sources.list"
	echo "deb [signed-by=$site_build/image/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm-backports main" >sources.list
	local apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::Etc::SourceList=$directory/sources.list")
	apt+=(-o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$directory/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=)
	"${apt[@]}" update
	"${apt[@]}" download valkey-tools valkey-sentinel valkey-server
)
