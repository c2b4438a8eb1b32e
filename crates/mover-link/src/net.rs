//! Name resolution and non-blocking sockets. Only name resolution can block.

use std::ffi::{CStr, CString};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;
use std::{fmt, io, ptr};

use coordinatool_base::config;
use coordinatool_base::config::host::listener;

use crate::{Connection, ListenerError};

/// A server as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// Host name or IP address.
    pub host: String,
    /// Port number or service name.
    pub port: String,
}

/// Parses the `host` setting, which may be a list: `a`, `a,b:5124` or `[::1]:5124, 10.0.0.1`.
pub fn servers(hosts: &str, port: &str) -> Vec<Server> {
    hosts
        .split([',', ' ', '\t'])
        .filter(|host| !host.is_empty())
        .map(|host| {
            let bracketed = host.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            let (host, own_port) = match (bracketed, host.split_once(':')) {
                (Some((host, rest)), _) => (host, rest.strip_prefix(':')),
                // A value with more than one colon is an IPv6 address without a port.
                (None, Some((name, own))) if !own.contains(':') => (name, Some(own)),
                (None, _) => (host, None),
            };
            Server { host: host.to_owned(), port: own_port.unwrap_or(port).to_owned() }
        })
        .collect()
}

/// A resolved socket address.
#[derive(Clone, Copy)]
pub struct Address {
    storage: libc::sockaddr_storage,
    len: libc::socklen_t,
    /// The port, if this is the local fallback address rather than a configured one. See [`check_listener`].
    pub fallback_port: Option<u16>,
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "address of family {}", self.storage.ss_family)
    }
}

/// A failed name lookup.
#[derive(Debug)]
pub struct ResolveError {
    host: String,
    port: String,
    reason: String,
    /// Whether a retry may succeed.
    pub transient: bool,
    /// The host to try instead, if the name has a fallback.
    pub fallback_host: Option<&'static str>,
}

impl ResolveError {
    fn permanent(server: &Server, reason: String) -> Self {
        Self {
            host: server.host.clone(),
            port: server.port.clone(),
            reason,
            transient: false,
            fallback_host: None,
        }
    }

    /// Describes the result `code` of `getaddrinfo`. It reads errno, so no other call may come in between.
    fn from_code(server: &Server, code: libc::c_int) -> Self {
        let reason = if code == libc::EAI_SYSTEM {
            io::Error::last_os_error().to_string()
        } else {
            // SAFETY: gai_strerror returns a static string for every code.
            unsafe { CStr::from_ptr(libc::gai_strerror(code)) }.to_string_lossy().into_owned()
        };

        Self {
            transient: !matches!(code, libc::EAI_NONAME | libc::EAI_SERVICE | libc::EAI_FAIL),
            fallback_host: config::fallback_host(&server.host, code),
            ..Self::permanent(server, reason)
        }
    }
}

impl fmt::Display for ResolveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, reason, .. } = self;
        write!(f, "cannot resolve {host} port {port}: {reason}")
    }
}

/// Returns all addresses of a server, in the resolver's order.
pub fn resolve(server: &Server) -> Result<Vec<Address>, ResolveError> {
    let (Ok(host), Ok(port)) = (CString::new(server.host.as_str()), CString::new(server.port.as_str()))
    else {
        return Err(ResolveError::permanent(server, "the name contains a NUL byte".to_owned()));
    };

    // SAFETY: all zero is a valid addrinfo: unspecified family, no flags, null pointers.
    let mut hints: libc::addrinfo = unsafe { std::mem::zeroed() };
    hints.ai_socktype = libc::SOCK_STREAM;
    let mut list = ptr::null_mut();
    // SAFETY: both strings are NUL-terminated, `hints` is initialized, and `list` receives a list or stays
    // null.
    let code = unsafe { libc::getaddrinfo(host.as_ptr(), port.as_ptr(), &hints, &mut list) };
    if code != 0 {
        return Err(ResolveError::from_code(server, code));
    }

    // SAFETY: `list` comes from `getaddrinfo` and has not been freed.
    let addresses = unsafe { copy_addresses(list) };
    // SAFETY: `list` comes from `getaddrinfo` and is freed once.
    unsafe { libc::freeaddrinfo(list) };
    Ok(addresses)
}

/// # Safety
/// `list` must be a result of `getaddrinfo` that has not been freed.
unsafe fn copy_addresses(list: *const libc::addrinfo) -> Vec<Address> {
    let mut addresses = Vec::new();
    let mut next = list;
    // SAFETY: the list is linked by `ai_next` and ends with null.
    while let Some(info) = unsafe { next.as_ref() } {
        next = info.ai_next;
        let len = info.ai_addrlen as usize;
        if info.ai_addr.is_null() || len > size_of::<libc::sockaddr_storage>() {
            continue;
        }

        // SAFETY: all zero is a valid sockaddr_storage (family unspecified).
        let mut storage: libc::sockaddr_storage = unsafe { std::mem::zeroed() };
        // SAFETY: `ai_addr` points to `ai_addrlen` bytes, which fit in `storage` as checked above.
        unsafe {
            ptr::copy_nonoverlapping(info.ai_addr.cast::<u8>(), ptr::from_mut(&mut storage).cast(), len)
        };
        addresses.push(Address { storage, len: info.ai_addrlen, fallback_port: None });
    }
    addresses
}

/// Resolves the local fallback address `host`, which replaces a default server name that does not exist.
pub fn resolve_fallback(server: &Server, host: &str) -> Result<Vec<Address>, ResolveError> {
    let mut addresses = resolve(&Server { host: host.to_owned(), port: server.port.clone() })?;
    for address in &mut addresses {
        // SAFETY: `host` is an IPv4 address, and `sockaddr_storage` has the size and alignment for a
        // `sockaddr_in`.
        let inet = unsafe { &*ptr::from_ref(&address.storage).cast::<libc::sockaddr_in>() };
        address.fallback_port = Some(u16::from_be(inet.sin_port));
    }
    Ok(addresses)
}

/// Checks that the listener on a local port belongs to root or to this process's user. With the local
/// fallback address, any user could otherwise impersonate a stopped daemon and control the copytool.
pub fn check_listener(port: u16) -> Result<(), ListenerError> {
    let sockets = std::fs::read_to_string("/proc/net/tcp").map_err(ListenerError::Unknown)?;
    // SAFETY: geteuid has no preconditions and cannot fail.
    let own_uid = unsafe { libc::geteuid() };
    match listener(&sockets, port) {
        Some(uid) if uid == 0 || uid == own_uid => Ok(()),
        Some(uid) => Err(ListenerError::Untrusted { port, uid }),
        None => Err(ListenerError::Gone { port }),
    }
}

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn set_option(fd: i32, level: i32, name: i32, value: i32) {
    let len = size_of::<i32>() as libc::socklen_t;
    // SAFETY: `value` is an int of the given length. A failure is ignored, because it only delays the
    // detection of a dead peer.
    unsafe { libc::setsockopt(fd, level, name, ptr::from_ref(&value).cast(), len) };
}

/// Starts a connection attempt. The descriptor becomes writable when the attempt succeeds or fails.
pub fn connect(address: &Address) -> io::Result<i32> {
    let family = libc::c_int::from(address.storage.ss_family);
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: socket has no preconditions.
    let fd = check(unsafe { libc::socket(family, kind, 0) })?;
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, 1);
    set_option(fd, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1);
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, 30);
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, 10);
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_KEEPCNT, 3);
    set_option(fd, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, 60_000);
    // SAFETY: the address has len valid bytes.
    let result = unsafe { libc::connect(fd, ptr::from_ref(&address.storage).cast(), address.len) };
    match check(result) {
        Ok(_) => Ok(fd),
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok(fd),
        Err(error) => {
            close(fd);
            Err(error)
        }
    }
}

/// Returns the result of a connection attempt, or `None` while it is in progress.
pub fn connected(fd: i32) -> Option<io::Result<()>> {
    let mut poll = libc::pollfd { fd, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the pointer refers to one `pollfd`, and the count is 1.
    let ready = unsafe { libc::poll(&mut poll, 1, 0) };
    if ready <= 0 {
        return None;
    }
    let mut error: libc::c_int = 0;
    let mut len = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: error is an int of the length given.
    let result = unsafe {
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_ERROR, ptr::from_mut(&mut error).cast(), &mut len)
    };
    Some(match check(result) {
        Ok(_) if error == 0 => Ok(()),
        Ok(_) => Err(io::Error::from_raw_os_error(error)),
        Err(error) => Err(error),
    })
}

/// Waits until the connection can make progress, `wake` is readable, or the timeout has passed.
pub fn wait(connection: Option<&Connection>, wake: BorrowedFd<'_>, timeout: Duration) {
    let writable = if connection.is_some_and(Connection::wants_write) { libc::POLLOUT } else { 0 };
    // `poll` ignores a negative descriptor.
    let socket = connection.map_or(-1, |connection| connection.fd);
    let mut polled = [(wake.as_raw_fd(), libc::POLLIN), (socket, libc::POLLIN | writable)]
        .map(|(fd, events)| libc::pollfd { fd, events, revents: 0 });
    let millis = libc::c_int::try_from(timeout.as_micros().div_ceil(1000)).unwrap_or(libc::c_int::MAX);
    // SAFETY: the pointer and the count are those of `polled`. Callers treat an error like a timeout.
    unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, millis) };
}

/// Reads the available bytes. Returns `WouldBlock` if there are none, and 0 at end of stream.
pub fn receive(fd: i32, buffer: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the pointer and length are those of `buffer`.
    let n = unsafe { libc::recv(fd, buffer.as_mut_ptr().cast(), buffer.len(), libc::MSG_DONTWAIT) };
    usize::try_from(n).map_err(|_| io::Error::last_os_error())
}

/// Sends as many bytes as the socket accepts, without raising SIGPIPE.
pub fn send(fd: i32, bytes: &[u8]) -> io::Result<usize> {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: the pointer and length are those of `bytes`.
    let n = unsafe { libc::send(fd, bytes.as_ptr().cast(), bytes.len(), flags) };
    usize::try_from(n).map_err(|_| io::Error::last_os_error())
}

/// Shuts down a connection, so that the peer sees it close even if a forked child still holds the descriptor.
pub fn shutdown(fd: i32) {
    // SAFETY: `shutdown` accepts any number and has no effect on a non-socket.
    unsafe { libc::shutdown(fd, libc::SHUT_RDWR) };
}

/// Sends the peer an end of input. Unlike after [`shutdown`], the socket answers further data with a reset only once
/// every process has closed it.
pub fn end_output(fd: i32) {
    // SAFETY: `shutdown` accepts any number and has no effect on a non-socket.
    unsafe { libc::shutdown(fd, libc::SHUT_WR) };
}

pub fn close(fd: i32) {
    // SAFETY: callers pass a descriptor that this module opened, and do so only once.
    unsafe { libc::close(fd) };
}

/// Returns the host name up to the first dot.
pub fn host_name() -> String {
    let mut buffer = [0u8; 256];
    // SAFETY: the length passed excludes the buffer's last byte, so even a truncated name is NUL-terminated.
    unsafe { libc::gethostname(buffer.as_mut_ptr().cast(), buffer.len() - 1) };
    let name = buffer.split(|byte| *byte == 0 || *byte == b'.').next().unwrap_or_default();
    String::from_utf8_lossy(name).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_may_be_a_list_with_ports() {
        let cases: [(&str, &[(&str, &str)]); 6] = [
            ("coordinatool", &[("coordinatool", "5123")]),
            ("a,b", &[("a", "5123"), ("b", "5123")]),
            ("a:1, b", &[("a", "1"), ("b", "5123")]),
            ("::1,[fe80::1]:7,[::2]", &[("::1", "5123"), ("fe80::1", "7"), ("::2", "5123")]),
            ("10.0.0.1:http", &[("10.0.0.1", "http")]),
            (" , ", &[]),
        ];
        for (text, want) in cases {
            let got = servers(text, "5123");
            let got: Vec<_> = got.iter().map(|s| (s.host.as_str(), s.port.as_str())).collect();
            assert_eq!(got, want, "{text}");
        }
    }

    #[test]
    fn the_fallback_address_needs_a_trusted_listener() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Server { host: "coordinatool".into(), port: port.to_string() };
        let address = resolve_fallback(&server, config::THIS_HOST).unwrap()[0];
        assert_eq!(address.fallback_port, Some(port));
        check_listener(port).unwrap();
        drop(listener);
        assert!(matches!(check_listener(port), Err(ListenerError::Gone { .. })));
    }

    #[test]
    fn an_unknown_name_is_a_permanent_error() {
        let server = Server { host: "127.0.0.1".into(), port: "no-such-service".into() };
        let error = resolve(&server).err().unwrap();
        assert!(!error.transient, "{error}");
        let server = Server { host: "127.0.0.1".into(), port: "5123".into() };
        assert_eq!(resolve(&server).unwrap().len(), 1);
    }
}
