//! Decides whether the C-compatible client uses the Unix socket of a local daemon.
//!
//! A configured host is always used. If neither host nor port is configured, the C client connects to the
//! host `coordinatool`. This client does the same if that name resolves to another host. Otherwise it prefers
//! a local socket that the user may access: the one that `local_socket` names or, by default, the socket of
//! the only daemon on this host. On that socket, root is always an administrator.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use coordinatool_base::host_name::short_name;
use coordinatool_base::sockets::DIRECTORY;
use coordinatool_cli_common::daemons::{ENABLED, Only, only};
use coordinatool_tls::mover::PREFIX;
use dns_lookup::LookupErrorKind;

use crate::settings::{LocalSocket, hosts};

/// The result of resolving the default host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HostKind {
    Local,
    Unresolved,
    Remote,
}

/// Returns the local socket to use, if any, when neither host nor port is configured.
///
/// # Errors
/// Fails if several daemons run on this host and the default host name does not resolve.
pub fn find(configured: &LocalSocket, default_host: &str) -> Result<Option<PathBuf>, String> {
    choose(configured, classify_host(default_host), || only(Path::new(DIRECTORY), PREFIX, Path::new(ENABLED)))
        .map_err(|error| error.to_string())
}

/// Several daemons run on this host. The text lists them.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; select one with -H {DIRECTORY}/{PREFIX}FSNAME.sock")]
struct SeveralDaemons(String);

fn choose(
    configured: &LocalSocket,
    host: HostKind,
    only: impl FnOnce() -> Only,
) -> Result<Option<PathBuf>, SeveralDaemons> {
    if host == HostKind::Remote {
        return Ok(None);
    }
    match configured {
        LocalSocket::Off => Ok(None),
        // Use a configured socket even if it does not exist yet. A user without access falls back to the TCP
        // port.
        LocalSocket::At(path) => Ok(Some(path.clone()).filter(|path| is_accessible(path))),
        LocalSocket::Unset => match only() {
            Only::One(path) => Ok(Some(path).filter(|path| is_accessible(path))),
            // Use TCP instead of a socket. That is not ambiguous, because only one daemon can listen on the
            // default port.
            Only::Several(_) if host == HostKind::Local => Ok(None),
            Only::Several(which) => Err(SeveralDaemons(which)),
            Only::Nobody => Ok(None),
        },
    }
}

/// Returns false only if the socket's permissions exclude this user.
fn is_accessible(path: &Path) -> bool {
    !UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// Resolves `host` and checks whether it is this host.
fn classify_host(host: &str) -> HostKind {
    let hints =
        dns_lookup::AddrInfoHints { socktype: dns_lookup::SockType::Stream.into(), ..Default::default() };
    match dns_lookup::getaddrinfo(Some(host), None, Some(hints)) {
        Ok(found) => {
            let is_local = found.filter_map(Result::ok).any(|info| is_own(&info.sockaddr.ip()));
            if is_local { HostKind::Local } else { HostKind::Remote }
        }
        // Only a definite answer counts. An unreachable DNS server does not prove that the name is unknown.
        Err(error) if matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData) => {
            HostKind::Unresolved
        }
        Err(_) => HostKind::Remote,
    }
}

/// Returns whether the value of `host` is a socket path, or has an entry that resolves to an address of this
/// host.
pub(crate) fn includes_this_host(list: &str) -> bool {
    let resolve = |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().collect::<Vec<_>>();
    let mut addresses = hosts(list).into_iter().flat_map(resolve);
    list.starts_with('/') || addresses.any(|address| is_own(&address.ip()))
}

/// Returns the name of this host, without its domain.
pub(crate) fn this_host() -> String {
    short_name(&dns_lookup::get_hostname().unwrap_or_else(|_| "localhost".to_owned())).to_owned()
}

/// Returns whether an address belongs to this host. Only local addresses can be bound.
fn is_own(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn addresses_are_classified_as_local_or_remote() {
        assert_eq!(classify_host("127.0.0.1"), HostKind::Local);
        assert_eq!(classify_host("192.0.2.1"), HostKind::Remote);
    }

    #[test]
    fn a_socket_is_used_only_if_it_is_unambiguous() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mover-a.sock");
        let _listener = UnixListener::bind(&path).unwrap();
        let there = || Ok(Some(path.clone()));
        let several = || Only::Several("two: a, b".to_owned());
        let configured = LocalSocket::At(path.clone());
        for host in [HostKind::Local, HostKind::Unresolved] {
            assert_eq!(choose(&configured, host, || Only::Nobody), there());
            assert_eq!(choose(&LocalSocket::Unset, host, || Only::One(path.clone())), there());
            assert_eq!(choose(&LocalSocket::Unset, host, || Only::Nobody), Ok(None));
            assert_eq!(choose(&LocalSocket::Off, host, || Only::One(path.clone())), Ok(None));
        }
        assert_eq!(
            choose(&configured, HostKind::Remote, several),
            Ok(None),
            "the default name refers to another host"
        );
        assert_eq!(
            choose(&LocalSocket::Unset, HostKind::Local, several),
            Ok(None),
            "the daemon on the default port is used"
        );
        let error = choose(&LocalSocket::Unset, HostKind::Unresolved, several).unwrap_err().to_string();
        assert!(error.starts_with("two: a, b; select one with -H /run/coordinatool/mover-"), "{error}");
        // A configured socket is used even if it is missing, and another daemon's socket is not.
        let absent = LocalSocket::At(directory.path().join("mover-b.sock"));
        assert!(
            choose(&absent, HostKind::Local, || Only::One(path.clone()))
                .unwrap()
                .unwrap()
                .ends_with("mover-b.sock")
        );
    }
}
