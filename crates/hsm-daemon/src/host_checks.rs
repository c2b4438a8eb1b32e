//! Whether what the configuration names exists on this host: hosts, ports, groups, the password of redis. Nothing is opened
//! that others would see.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use coordinatool_base::config::{THIS_HOST, instead_of};
use coordinatool_http::local_socket;
use coordinatool_tls::pki::{Endpoint, Role, Trust};
use dns_lookup::{LookupError, LookupErrorKind};

use super::config::{Redis, Settings, StoreKind};
use super::restore_ahead::Grouping;
use crate::{listener, stores};

/// Something that does not fit.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Finding {
    /// The key that says it.
    pub key: &'static str,
    /// What is wrong, and what would be right.
    pub text: String,
    /// Whether the daemon starts all the same.
    pub works: bool,
}

fn wrong(key: &'static str, text: impl Into<String>) -> Finding {
    Finding { key, text: text.into(), works: false }
}

fn odd(key: &'static str, text: impl Into<String>) -> Finding {
    Finding { key, text: text.into(), works: true }
}

/// Looks for everything that is named. The default host becomes what it stands for here.
pub(super) fn look(settings: &mut Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    let security = &settings.security;
    let ports = [("port", &settings.port, security.plain), ("tls_port", &security.tls_port, security.tls)];
    for (key, port, _) in ports.into_iter().filter(|(.., used)| *used) {
        if listener::look_up(THIS_HOST, Some(port), false).is_err() {
            found.push(wrong(
                key,
                format!("`{port}` is no port: a number, or a service that /etc/services has"),
            ));
        }
    }
    let hosts: Vec<String> = settings.host.split(',').map(|name| host(name, &mut found)).collect();
    settings.host = hosts.join(",");
    found.extend(redis(settings));
    let groups = [
        ("api_group", &settings.api_group),
        ("api_read_group", &settings.api_read_group),
        ("local_group", &settings.security.local.group),
    ];
    for (key, name) in groups {
        if let Some(Err(error)) = name.as_deref().map(|name| local_socket::group(key, name)) {
            found.push(wrong(key, error.to_string()));
        }
    }
    let security = &settings.security;
    for (key, address) in [("metrics_listen", &settings.metrics_listen), ("api_listen", &security.api_listen)]
    {
        if let Some(address) = address
            && let Err(error) = address.to_socket_addrs()
        {
            found.push(wrong(key, format!("`{address}`: {error}")));
        }
    }
    if let Some(files) = security.certificate_files().filter(|_| security.api_listen.is_some())
        && let Err(error) = Endpoint::open(Role::Server, files, Trust::default())
    {
        found.push(wrong("api_listen", error.to_string()));
    }
    if let Some(Grouping::Command(argv)) = &settings.restore_ahead.grouping
        && let Some(program) = argv.first()
        && let Err(error) = rustix::fs::access(program, rustix::fs::Access::EXEC_OK)
    {
        found.push(wrong("restore_ahead", format!("`{program}`: {error}")));
    }
    found
}

/// What a host to listen on stands for.
fn host(name: &str, found: &mut Vec<Finding>) -> String {
    match listener::look_up(name, None, false) {
        Ok(addresses) if addresses.iter().any(is_own) => {}
        Ok(_) => found.push(odd(
            "host",
            format!(
                "`{name}` is no address of this host: the daemon cannot start here as long as that is so"
            ),
        )),
        Err(error) => match instead_of(name, error.error_num()) {
            Some(host) => {
                found.push(odd(
                    "host",
                    format!("nobody knows the name `{name}`, the default of `host`: only this host will reach the daemon"),
                ));
                return host.to_owned();
            }
            None if matches!(error.kind(), LookupErrorKind::Again) => {
                found.push(wrong(
                    "host",
                    format!("the daemon cannot start: {}", listener::no_name_server(name)),
                ));
            }
            None => found.push(unknown("host", name, "port", &error)),
        },
    }
    name.to_owned()
}

/// Whether an address can be bound here, to which no port is given away.
fn is_own(address: &SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).is_ok()
}

fn unknown(key: &'static str, name: &str, port_key: &str, error: &LookupError) -> Finding {
    if matches!(error.kind(), LookupErrorKind::Again) {
        return odd(key, format!("no name server answers: whether `{name}` is known cannot be told"));
    }
    match name.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => {
            wrong(key, format!("`{name}` has a port: set `{host}` here and `{port_key} {port}`"))
        }
        _ => wrong(key, format!("nobody knows `{name}`: it takes an address, or a name that has one")),
    }
}

fn redis(settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    let used = match settings.store {
        StoreKind::Redis => true,
        StoreKind::Auto => settings.redis == Redis::Configured,
        StoreKind::Embedded | StoreKind::None => false,
    };
    let server = &settings.redis_server;
    if !used {
        return found;
    }
    let named = !server.host.starts_with('/') && !server.host.eq_ignore_ascii_case("localhost");
    if named && let Err(error) = listener::look_up(&server.host, None, false) {
        found.push(unknown("redis_host", &server.host, "redis_port", &error));
    }
    if let Some(Err(error)) = server.password_file.as_deref().map(stores::read_password) {
        found.push(wrong("redis_password_file", error.to_string()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(change: impl Fn(&mut Settings)) -> Vec<(&'static str, bool)> {
        let mut settings = Settings { host: THIS_HOST.to_owned(), ..Settings::default() };
        change(&mut settings);
        look(&mut settings).into_iter().map(|finding| (finding.key, finding.works)).collect()
    }

    #[test]
    fn what_cannot_work_here_is_found() {
        assert_eq!(of(|_| {}), []);
        assert_eq!(of(|s| s.port = "no-such-service".into()), [("port", false)]);
        assert_eq!(of(|s| s.host = "127.0.0.1:5123".into()), [("host", false)]);
        assert_eq!(of(|s| s.host = "192.0.2.1".into()), [("host", true)]);
        assert_eq!(of(|s| s.api_group = Some("no-such-group".into())), [("api_group", false)]);
        assert_eq!(of(|s| s.metrics_listen = Some("[::1:1".into())), [("metrics_listen", false)]);
        let redis = |s: &mut Settings| {
            s.store = StoreKind::Redis;
            s.redis_server.host = "256.0.0.1".into();
            s.redis_server.password_file = Some("/no/password".into());
        };
        assert_eq!(of(redis), [("redis_host", false), ("redis_password_file", false)]);
    }
}
