//! When to use the socket of this host's daemon.
//!
//! Whoever names a host gets that host. Where neither host nor port is set anywhere, the C client connects to `coordinatool`;
//! so does this one, unless that is this very host (or no name at all) and exactly one daemon of ours runs here that lets us
//! in. Its socket is then the same daemon by a shorter way, where root is always an administrator.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::DIRECTORY;
use coordinatool_cli_common::daemons::{ENABLED, Only, only};
use coordinatool_tls::mover::PREFIX;
use dns_lookup::LookupErrorKind;

/// What is configured about it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LocalSocket {
    /// Nothing.
    #[default]
    Unset,
    /// Never to be used.
    Off,
    /// Where it is.
    At(PathBuf),
}

/// Whose name the default host is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whose {
    Ours,
    Nobodys,
    Anothers,
}

/// The socket to use, if one is, where neither host nor port is set.
///
/// # Errors
/// When several daemons run here and no name says which is meant.
pub fn find(configured: &LocalSocket, default_host: &str) -> Result<Option<PathBuf>, String> {
    choose(configured, whose(default_host), || only(Path::new(DIRECTORY), PREFIX, Path::new(ENABLED)))
}

fn choose(
    configured: &LocalSocket,
    host: Whose,
    only: impl FnOnce() -> Only,
) -> Result<Option<PathBuf>, String> {
    if host == Whose::Anothers {
        return Ok(None);
    }
    match configured {
        LocalSocket::Off => Ok(None),
        // It is waited for. Who may not use it still has the port.
        LocalSocket::At(path) => Ok(Some(path.clone()).filter(|path| lets_us_in(path))),
        LocalSocket::Unset => match only() {
            Only::One(path) => Ok(Some(path).filter(|path| lets_us_in(path))),
            // The default port is one daemon's, whichever else there are.
            Only::Several(_) if host == Whose::Ours => Ok(None),
            Only::Several(which) => {
                Err(format!("{which}. -H {DIRECTORY}/{PREFIX}FSNAME.sock says which is meant"))
            }
            Only::Nobody => Ok(None),
        },
    }
}

/// Whether a socket is not closed to this user.
fn lets_us_in(path: &Path) -> bool {
    !UnixStream::connect(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// Whose name this is.
fn whose(host: &str) -> Whose {
    let hints =
        dns_lookup::AddrInfoHints { socktype: dns_lookup::SockType::Stream.into(), ..Default::default() };
    match dns_lookup::getaddrinfo(Some(host), None, Some(hints)) {
        Ok(found) => match found.filter_map(Result::ok).any(|info| is_own(&info.sockaddr.ip())) {
            true => Whose::Ours,
            false => Whose::Anothers,
        },
        // A name server that is away says nothing about the name.
        Err(error) if matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData) => {
            Whose::Nobodys
        }
        Err(_) => Whose::Anothers,
    }
}

/// Whether an address is this host's: only those can be bound.
fn is_own(address: &IpAddr) -> bool {
    UdpSocket::bind((*address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_name_is_ours_anothers_or_nobodys() {
        assert_eq!(whose("127.0.0.1"), Whose::Ours);
        assert_eq!(whose("192.0.2.1"), Whose::Anothers);
    }

    #[test]
    fn a_socket_is_used_only_where_it_is_the_daemon_that_is_meant() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mover-a.sock");
        let _listener = UnixListener::bind(&path).unwrap();
        let there = || Ok(Some(path.clone()));
        let several = || Only::Several("two: a, b".to_owned());
        let told = LocalSocket::At(path.clone());
        for host in [Whose::Ours, Whose::Nobodys] {
            assert_eq!(choose(&told, host, || Only::Nobody), there());
            assert_eq!(choose(&LocalSocket::Unset, host, || Only::One(path.clone())), there());
            assert_eq!(choose(&LocalSocket::Unset, host, || Only::Nobody), Ok(None));
            assert_eq!(choose(&LocalSocket::Off, host, || Only::One(path.clone())), Ok(None));
        }
        assert_eq!(choose(&told, Whose::Anothers, several), Ok(None), "another host's daemon is meant");
        assert_eq!(choose(&LocalSocket::Unset, Whose::Ours, several), Ok(None), "that on the default port");
        let error = choose(&LocalSocket::Unset, Whose::Nobodys, several).unwrap_err();
        assert!(error.starts_with("two: a, b. -H /run/coordinatool/mover-"), "{error}");
        // Told, and absent: it is waited for, and no other is asked.
        let absent = LocalSocket::At(directory.path().join("mover-b.sock"));
        assert!(
            choose(&absent, Whose::Ours, || Only::One(path.clone()))
                .unwrap()
                .unwrap()
                .ends_with("mover-b.sock")
        );
    }
}
