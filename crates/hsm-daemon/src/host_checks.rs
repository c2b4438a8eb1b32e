//! Checks that the hosts, ports, groups and files named in the configuration are usable on this host. The
//! checks open nothing that other processes could notice.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use coordinatool_base::config::{THIS_HOST, fallback_host};
use coordinatool_hsm_store::redis::Address;
use coordinatool_hsm_store::redis::TlsFiles;
use coordinatool_http::local_socket;
use coordinatool_tls::pki::{Endpoint, Role, Trust};
use dns_lookup::{LookupError, LookupErrorKind};

use super::config::RedisSentinels;
use super::config::{Redis, Settings, StoreKind};
use super::restore_ahead::Grouping;
use super::security::settings::SecuritySettings;
use crate::{listener, stores};

/// A problem with a configuration key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub key: &'static str,
    /// The problem and how to fix it.
    pub text: String,
    /// Whether this is only a warning, which does not fail the check.
    pub is_warning: bool,
}

fn error_finding(key: &'static str, text: impl Into<String>) -> Finding {
    Finding { key, text: text.into(), is_warning: false }
}

fn warning_finding(key: &'static str, text: impl Into<String>) -> Finding {
    Finding { key, text: text.into(), is_warning: true }
}

/// Runs all checks. If the default host name does not resolve, replaces it in `settings` with the fallback
/// that the daemon would use.
pub(super) fn check(settings: &mut Settings) -> Vec<Finding> {
    let mut findings = check_ports(settings);

    // With standbys, all nodes have the same list of hosts, and each node listens on its own entry.
    let names: Vec<&str> = settings.host.split(',').collect();
    if names.iter().all(|name| is_other_host(name)) {
        let text = format!(
            "`{}` is not an address of this host; the daemon cannot start here until this host has that \
             address",
            names.join("` or `")
        );
        findings.push(warning_finding("host", text));
    }
    let hosts: Vec<String> = names.iter().map(|name| check_host(name, &mut findings)).collect();
    settings.host = hosts.join(",");

    findings.extend(check_redis(settings));
    findings.extend(check_groups(settings));
    findings.extend(check_http_addresses(settings));
    findings.extend(check_certificate(&settings.security));
    findings.extend(check_restore_ahead_program(settings));
    findings
}

fn check_ports(settings: &Settings) -> Vec<Finding> {
    let security = &settings.security;
    let ports = [("port", &settings.port, security.plain), ("tls_port", &security.tls_port, security.tls)];

    let mut findings = Vec::new();
    for (key, port, is_used) in ports {
        if is_used && listener::look_up(THIS_HOST, Some(port), listener::Retry::Never).is_err() {
            let text = format!("`{port}` is not a port number or a service name from /etc/services");
            findings.push(error_finding(key, text));
        }
    }
    findings
}

fn check_groups(settings: &Settings) -> Vec<Finding> {
    let groups = [
        ("api_group", &settings.api_group),
        ("api_read_group", &settings.api_read_group),
        ("local_group", &settings.security.local.group),
    ];

    let mut findings = Vec::new();
    for (key, name) in groups {
        let Some(name) = name else { continue };
        match local_socket::group(key, name) {
            Ok(_) => {}
            Err(error) if error.raw_os_error().is_some() => {
                findings.push(error_finding(key, error.to_string()))
            }
            // The lookup has succeeded without a result. Use a text of our own, because the lookup's error
            // names the key, and the finding would name it a second time.
            Err(_) => findings.push(error_finding(key, format!("there is no group {name:?}"))),
        }
    }
    findings
}

fn check_http_addresses(settings: &Settings) -> Vec<Finding> {
    let addresses = [
        ("metrics_listen", settings.metrics_listen.as_deref()),
        ("api_listen", settings.security.api_listen.as_deref()),
        ("user_listen", settings.security.user_listen()),
    ];

    let mut findings = Vec::new();
    for (key, address) in addresses {
        if let Some(address) = address
            && let Err(error) = address.to_socket_addrs()
        {
            findings.push(error_finding(key, format!("cannot resolve `{address}`: {error}")));
        }
    }
    findings
}

/// Checks that the daemon's certificate has the role `server`, once for each configured key that requires
/// this role.
fn check_certificate(security: &SecuritySettings) -> Vec<Finding> {
    let keys = [
        ("api_listen", security.api_listen.is_some()),
        ("user_listen", security.user_listen().is_some()),
        ("observers", !security.observers().is_empty()),
    ];

    let mut findings = Vec::new();
    for (key, is_set) in keys {
        if is_set
            && let Some(files) = security.certificate_files()
            && let Err(error) = Endpoint::open(Role::Server, files, Trust::default())
        {
            findings.push(error_finding(key, error.to_string()));
        }
    }
    findings
}

fn check_restore_ahead_program(settings: &Settings) -> Option<Finding> {
    let Some(Grouping::Command(argv)) = &settings.restore_ahead.grouping else { return None };
    let program = argv.first()?;
    let error = rustix::fs::access(program, rustix::fs::Access::EXEC_OK).err()?;
    Some(error_finding("restore_ahead", format!("cannot execute `{program}`: {error}")))
}

/// Checks one name from the `host` key, and returns the name that the daemon would listen on.
fn check_host(name: &str, findings: &mut Vec<Finding>) -> String {
    let Err(error) = listener::look_up(name, None, listener::Retry::Never) else { return name.to_owned() };

    // Only the default name has a fallback, which is the loopback address.
    if let Some(fallback) = fallback_host(name, error.error_num()) {
        let text = format!(
            "`{name}`, the default of `host`, does not resolve; the daemon will only be reachable from this \
             host"
        );
        findings.push(warning_finding("host", text));
        return fallback.to_owned();
    }

    findings.push(if matches!(error.kind(), LookupErrorKind::Again) {
        error_finding("host", format!("the daemon cannot start: {}", listener::no_name_server(name)))
    } else {
        unresolved_finding("host", name, "port", &error)
    });
    name.to_owned()
}

/// Returns whether `name` resolves, but to no address of this host.
fn is_other_host(name: &str) -> bool {
    let addresses = listener::look_up(name, None, listener::Retry::Never);
    addresses.is_ok_and(|addresses| !addresses.iter().any(is_local_address))
}

/// Returns whether `address` is local. Binds an ephemeral UDP port, so the configured port is not occupied.
fn is_local_address(address: &SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
}

fn unresolved_finding(key: &'static str, name: &str, port_key: &str, error: &LookupError) -> Finding {
    if matches!(error.kind(), LookupErrorKind::Again) {
        return warning_finding(key, format!("cannot check `{name}`: no name server is responding"));
    }
    match name.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => error_finding(
            key,
            format!("`{name}` includes a port; set `{host}` here and add `{port_key} {port}`"),
        ),
        _ => error_finding(
            key,
            format!("cannot resolve `{name}`; use an IP address or a resolvable host name"),
        ),
    }
}

/// Checks the host names, password files and TLS files for redis, without connecting to it. Checks nothing if
/// redis is unused or optional.
fn check_redis(settings: &Settings) -> Vec<Finding> {
    let is_required = match settings.store {
        StoreKind::Redis => true,
        StoreKind::Auto => settings.redis == Redis::Configured,
        StoreKind::Embedded | StoreKind::None => false,
    };
    if !is_required {
        return Vec::new();
    }

    let server = &settings.redis_server;
    let access = &settings.redis_access;
    let sentinels = access.sentinels.as_ref();
    let mut findings = match sentinels {
        Some(sentinels) => check_sentinels(sentinels),
        None => {
            check_redis_address("redis_host", &Address::new(&server.host, server.port)).into_iter().collect()
        }
    };

    let password_files = [
        ("redis_password_file", server.password_file.as_deref()),
        ("redis_sentinel_password_file", sentinels.and_then(|sentinels| sentinels.password_file.as_deref())),
    ];
    for (key, path) in password_files {
        if let Some(path) = path
            && let Err(reason) = stores::read_password(path)
        {
            findings.push(error_finding(key, format!("cannot use {}: {reason}", path.display())));
        }
    }

    if let Some(Err(error)) = access.tls.as_ref().map(TlsFiles::check) {
        findings.push(error_finding(error.key, error.to_string()));
    }
    findings
}

fn check_sentinels(sentinels: &RedisSentinels) -> Vec<Finding> {
    let mut unresolved: Vec<_> = sentinels
        .addresses
        .iter()
        .filter_map(|address| check_redis_address("redis_sentinel", address))
        .collect();

    // One Sentinel is enough to start.
    if unresolved.len() < sentinels.addresses.len() {
        for finding in &mut unresolved {
            finding.is_warning = true;
        }
    }
    unresolved
}

/// Checks that the host name of a redis server or a Sentinel resolves.
fn check_redis_address(key: &'static str, address: &Address) -> Option<Finding> {
    match address {
        Address::Tcp { host, .. } if !host.eq_ignore_ascii_case("localhost") => {
            let error = listener::look_up(host, None, listener::Retry::Never).err()?;
            Some(unresolved_finding(key, host, "redis_port", &error))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings_after(change: impl Fn(&mut Settings)) -> Vec<(&'static str, bool)> {
        let mut settings = Settings { host: THIS_HOST.to_owned(), ..Settings::default() };
        change(&mut settings);
        check(&mut settings).into_iter().map(|finding| (finding.key, finding.is_warning)).collect()
    }

    #[test]
    fn unusable_settings_are_reported() {
        assert_eq!(findings_after(|_| {}), []);
        assert_eq!(findings_after(|s| s.port = "no-such-service".into()), [("port", false)]);
        assert_eq!(findings_after(|s| s.host = "127.0.0.1:5123".into()), [("host", false)]);
        assert_eq!(findings_after(|s| s.host = "192.0.2.1".into()), [("host", true)]);
        assert_eq!(findings_after(|s| s.host = "192.0.2.1,198.51.100.1".into()), [("host", true)]);
        assert_eq!(findings_after(|s| s.host = "192.0.2.1,127.0.0.1".into()), []);
        assert_eq!(findings_after(|s| s.api_group = Some("no-such-group".into())), [("api_group", false)]);
        assert_eq!(findings_after(|s| s.metrics_listen = Some("[::1:1".into())), [("metrics_listen", false)]);
        let redis = |s: &mut Settings| {
            s.store = StoreKind::Redis;
            s.redis_server.host = "256.0.0.1".into();
            s.redis_server.password_file = Some("/no/password".into());
        };
        assert_eq!(findings_after(redis), [("redis_host", false), ("redis_password_file", false)]);
    }
}
