# packaging/build.sh fills in the version. These packages replace those of the C version and have the same names.
# The epoch makes them count as newer than any version of those.
%global debug_package %{nil}
%global _build_id_links none
%{!?_unitdir: %global _unitdir /usr/lib/systemd/system}
# Rust's linker cannot use the C code of ring and SQLite if gcc compiles it for link-time optimization.
%global _lto_cflags %{nil}
# The directory of the programs. packaging/build.sh has built them already, and a rebuild of the source RPM has not.
%global built %(echo ${COORDINATOOL_BUILT:-target/dist})
%global _binary_payload %([ -n "$COORDINATOOL_QUICK" ] && echo w0.gzdio || echo w7.xzdio)

# The scriptlets of a package with services. The arguments are their names without a suffix. systemd's own macros
# (src/core/macros.systemd.in) handle no instances of a template, and not every build host has them.
%define reload_units if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
# An earlier version may have enabled a unit with fewer links than it now asks for.
%define units_post() \
for unit in %*; do \
	for link in /etc/systemd/system/multi-user.target.wants/$(echo "$unit" | sed 's/@/@*/').service; do \
		[ ! -e "$link" ] || systemctl --quiet --no-reload enable "$(basename "$link")" || : \
	done \
done \
%reload_units
# An erased package stops and disables its services.
%define units_preun() \
if [ "$1" = 0 ]; then \
	for unit in %*; do \
		systemctl --quiet --no-reload disable "$unit.service" || : \
		if [ -d /run/systemd/system ]; then systemctl stop "$(echo "$unit" | sed 's/@/@*/').service" || :; fi \
	done \
fi
# firewalld deletes a service from its zones when the service's file vanishes, or later rejects its whole configuration.
# So an erased package keeps the definitions in use. A running firewalld must write the copy itself.
# The arguments are the services' names without `coordinatool-`.
%define firewall_preun() \
if [ "$1" = 0 ]; then \
	for name in %*; do \
		file=firewalld/services/coordinatool-$name.xml \
		if [ ! -e /etc/$file ] && grep -qrsF --include='*.xml' '"'coordinatool-$name'"' /etc/firewalld; then \
			firewall-cmd --quiet --permanent --service=coordinatool-$name --set-short=coordinatool-$name 2>/dev/null || \
				install -D -m 644 /usr/lib/$file /etc/$file || : \
		fi \
	done \
fi

Name:           coordinatool
Epoch:          1
Version:        @VERSION@
Release:        1%{?dist}
Summary:        Lustre HSM coordinator, and HA manager for Lustre servers
License:        MIT OR Apache-2.0
Source0:        coordinatool-%{version}.tar.gz
BuildRequires:  gcc
# On RHEL, these come with rust-toolset. With Rust from rustup, run rpmbuild with --nodeps.
BuildRequires:  cargo >= 1.100
BuildRequires:  rust >= 1.100

%description
The HSM coordinator registers as the copytool of a Lustre file system and dispatches its requests to movers by tag, host,
archive and fair share. The HA manager keeps Lustre targets running, using resource agents and fencing.

%package client
Summary:        Command line of coordinatool (ctool)
Suggests:       munge
%description client
Monitors and controls the HSM coordinator and the HA manager. On a login node, it lets users list, restore, find and undelete
their files.

%package mover
Summary:        Lustre HSM mover for POSIX and S3 archives
Recommends:     ca-certificates
%description mover
Copies files between Lustre and an archive for coordinatool, and verifies them with checksums. It reads and writes the
archives of lhsmtool_posix.

%package policy
Summary:        Policy engine for Lustre
Recommends:     ca-certificates
Recommends:     coordinatool-client
%description policy
Archives, releases, mirrors and migrates files by rules, and recovers deleted files. It needs no database server.

%package lib
Summary:        Library that connects copytools to coordinatool
%description lib
When loaded into an unmodified copytool with LD_PRELOAD, the library replaces the copytool functions of liblustreapi.

%package agent
Summary:        HA agent and metrics exporter for Lustre servers
Recommends:     resource-agents
%description agent
The agent starts, stops and monitors resources for coordinatool's HA manager. The observer exports the server's metrics.

%package halo
Summary:        HALO-compatible command line for coordinatool's HA manager
Conflicts:      halo
%description halo
Provides the command halo with HALO's syntax and output, for existing scripts.

%package web
Summary:        Web UI for a Lustre site
Requires(post): systemd
%description web
Monitors and controls file systems, HSM and high availability in a browser, with live data and a year of history.

%prep
%setup -q

%build
[ -d %{built} ] || CARGO_NET_OFFLINE=true CARGO_TARGET_DIR=target packaging/build.sh programs

%install
export DESTDIR=%{buildroot} LIBDIR=%{_libdir} UNITDIR=%{_unitdir} ZSHDIR=%{_datadir}/zsh/site-functions
packaging/install.sh --from %{built}
install -D -m 644 %{buildroot}%{_sysconfdir}/coordinatool.conf %{buildroot}%{_datadir}/coordinatool/coordinatool.conf

# Installing a package starts no service, because a second coordinator or manager would be worse than none. An upgrade
# restarts none, because the services must be restarted in a specific order.
%post
# Install the sample only on a first installation. An upgrade, also from the C version, keeps the existing
# configuration, or its absence.
if [ "$1" = 1 ] && [ ! -e %{_sysconfdir}/coordinatool.conf ]; then
	install -m 644 %{_datadir}/coordinatool/coordinatool.conf %{_sysconfdir}/coordinatool.conf
fi
%units_post coordinatool coordinatool@ coordinatool-ha
%preun
%units_preun coordinatool coordinatool@ coordinatool-ha
%firewall_preun hsm hsm-plain hsm-users ha
%postun
%reload_units

%post client
%units_post coordinatool-mount@
%preun client
%units_preun coordinatool-mount@
%postun client
%reload_units

%post mover
%units_post coordinatool-native-mover@
%preun mover
%units_preun coordinatool-native-mover@
%postun mover
%reload_units

%post policy
%units_post coordinatool-policy coordinatool-policy@
%preun policy
%units_preun coordinatool-policy coordinatool-policy@
%firewall_preun policy policy-users
%postun policy
%reload_units

%post lib
%units_post coordinatool-mover@
%preun lib
%units_preun coordinatool-mover@
%postun lib
%reload_units

%post agent
%units_post coordinatool-agent coordinatool-observer
%preun agent
%units_preun coordinatool-agent coordinatool-observer
%firewall_preun agent observer
%postun agent
%reload_units

%post web
systemd-sysusers coordinatool-web.conf || :
%units_post coordinatool-web
%preun web
%units_preun coordinatool-web
%firewall_preun web
%postun web
%reload_units

%files
%{_bindir}/coordinatool
%{_bindir}/lhsmd_coordinatool
%{_unitdir}/coordinatool@.service
%{_unitdir}/coordinatool.service
%{_unitdir}/coordinatool-ha.service
/usr/lib/firewalld/services/coordinatool-hsm*.xml
/usr/lib/firewalld/services/coordinatool-ha.xml
%{_mandir}/man8/coordinatool.8*
%{_mandir}/man5/coordinatool.conf.5*
%{_mandir}/man5/coordinatool-ha.yaml.5*
%ghost %config(noreplace) %{_sysconfdir}/coordinatool.conf
%dir %{_sysconfdir}/coordinatool
%dir %{_sysconfdir}/coordinatool/ha.d
%{_datadir}/coordinatool
%config(noreplace) %{_sysconfdir}/sysconfig/coordinatool
%{_datadir}/doc/coordinatool

%files client
%{_bindir}/coordinatool-client
%{_bindir}/ctool
%{_unitdir}/coordinatool-mount@.service
%{_mandir}/man1/ctool.1*
%{_mandir}/man5/coordinatool-site.yaml.5*
%{_datadir}/bash-completion/completions/ctool
%{_datadir}/zsh/site-functions/_ctool
%{_datadir}/fish/vendor_completions.d/ctool.fish
%{_mandir}/man1/coordinatool-client.1*
%{_mandir}/man1/coordinatool-client-ha.1*
%{_datadir}/bash-completion/completions/coordinatool-client
%{_datadir}/zsh/site-functions/_coordinatool-client
%{_datadir}/fish/vendor_completions.d/coordinatool-client.fish
%{_datadir}/coordinatool-client
%{_datadir}/doc/coordinatool-client

%files mover
%{_bindir}/coordinatool-mover
%{_unitdir}/coordinatool-native-mover@.service
%{_mandir}/man8/coordinatool-mover.8*
%{_datadir}/doc/coordinatool-mover

%files policy
%{_bindir}/coordinatool-policy
%{_unitdir}/coordinatool-policy.service
%{_unitdir}/coordinatool-policy@.service
/usr/lib/firewalld/services/coordinatool-policy*.xml
%{_mandir}/man8/coordinatool-policy.8*
%{_mandir}/man5/coordinatool-policy.yaml.5*
%dir %{_sysconfdir}/coordinatool
%{_datadir}/doc/coordinatool-policy

%files lib
%{_libdir}/libcoordinatool_client.so
%{_unitdir}/coordinatool-mover@.service
%config(noreplace) %{_sysconfdir}/sysconfig/coordinatool-mover
%{_mandir}/man7/libcoordinatool_client.7*
%{_datadir}/doc/coordinatool-lib

%files agent
%{_bindir}/coordinatool-agent
%{_bindir}/coordinatool-observer
%{_unitdir}/coordinatool-agent.service
%{_unitdir}/coordinatool-agent-mounts.target
/usr/lib/ocf/resource.d/coordinatool
/usr/lib/ocf/lib/coordinatool
%{_unitdir}/coordinatool-observer.service
/usr/lib/firewalld/services/coordinatool-agent.xml
/usr/lib/firewalld/services/coordinatool-observer.xml
%{_mandir}/man8/coordinatool-agent.8*
%{_mandir}/man8/coordinatool-observer.8*
%{_datadir}/doc/coordinatool-agent

%files halo
%{_bindir}/halo
%{_mandir}/man1/halo.1*
%{_datadir}/bash-completion/completions/halo
%{_datadir}/zsh/site-functions/_halo
%{_datadir}/fish/vendor_completions.d/halo.fish
%{_datadir}/doc/coordinatool-halo

%files web
%{_bindir}/coordinatool-web
%{_unitdir}/coordinatool-web.service
/usr/lib/firewalld/services/coordinatool-web.xml
%{_mandir}/man8/coordinatool-web.8*
%{_prefix}/lib/sysusers.d/coordinatool-web.conf
%dir %{_sysconfdir}/coordinatool-web
%config(noreplace) %{_sysconfdir}/coordinatool-web/web.conf
%{_datadir}/doc/coordinatool-web
