//! Binds the listening sockets and accepts connections from movers and clients.

use std::cell::Cell;
use std::fmt;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use coordinatool_base::config;
use coordinatool_hsm_core::ConnId;
use coordinatool_system::rate_limited_log::RateLimitedLog;
use dns_lookup::{AddrInfoHints, LookupError, LookupErrorKind, getaddrinfo};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::mpsc::Receiver;

use super::config::Limits;
use super::connection::{Address, Connection, PeerIdentity};
use super::inputs::Inputs;
use super::names::Names;
use super::security::policy::AccessDenied;
use super::security::tls_listener::Arrival;
use super::security::{Credentials, Principal};
use super::shell::Shell;
use super::transport::Transport;
use crate::connection;
use crate::handover::Inherited;

const BACKLOG: i32 = 1024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// A connection that is accepted within this time after the start of a failover term may have been waiting in
/// the listen queue.
const BACKLOG_DRAIN_TIME: Duration = Duration::from_secs(1);

/// Returns the comma-separated hosts to listen on. If the default host name does not resolve, it is replaced
/// with the loopback address.
///
/// # Errors
/// Fails if the resolver cannot determine whether the default name exists.
pub fn hosts(configured: &str) -> io::Result<String> {
    let mut hosts = Vec::new();
    for name in configured.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        if name.eq_ignore_ascii_case(config::DEFAULT_HOST)
            && let Err(error) = look_up(name, None, Retry::WhileNoNameServer)
        {
            let fallback = config::fallback_host(name, error.error_num());
            hosts.push(fallback.ok_or_else(|| unresolved(name, name, error))?);
        } else {
            hosts.push(name);
        }
    }
    Ok(hosts.join(","))
}

fn unresolved(host: &str, target: &str, error: LookupError) -> io::Error {
    let text = match error.kind() {
        LookupErrorKind::Again => no_name_server(host),
        _ => format!("cannot resolve {target}: {}", io::Error::from(error)),
    };
    io::Error::new(io::ErrorKind::NotFound, text)
}

/// Returns the message for a `host` that cannot be resolved because no name server responds.
pub(super) fn no_name_server(host: &str) -> String {
    let default =
        if host.eq_ignore_ascii_case(config::DEFAULT_HOST) { ", the default of `host`" } else { "" };
    format!(
        "no name server is responding for `{host}`{default}; add the name to /etc/hosts, or set \
             `host` to an IP address (`host {}` serves only movers on this host)",
        config::THIS_HOST
    )
}

/// Listens on the first address of `host` that can be bound. `host` may be a comma-separated list.
/// `log_label` is inserted into the log message: either empty or "for TLS ".
pub fn bind(host: &str, port: &str, log_label: &str) -> io::Result<std::net::TcpListener> {
    let mut last = None;
    for host in host.split(',').map(str::trim).filter(|host| !host.is_empty()) {
        for address in resolve(host, port)? {
            match listen(address) {
                Ok(listener) => {
                    let port = listener.local_addr()?.port();
                    tracing::info!("Listening {log_label}on {host}:{port}");
                    return Ok(listener);
                }
                Err(error) => {
                    tracing::debug!("cannot listen on {address}: {error}");
                    last = Some(io::Error::new(error.kind(), format!("{address}: {error}")));
                }
            }
        }
    }
    Err(last.unwrap_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("`{host}` is not a host name or address"))
    }))
}

/// Reuses a listening socket from the previous run if it matches the configured address, and otherwise calls
/// [`bind`].
///
/// Without a match, it closes the inherited sockets that have the configured port, and can block for 10 s
/// until the port is free. The other inherited sockets stay in `inherited`. `log_label` is either empty or
/// "for TLS ".
pub fn adopt_or_bind(
    inherited: &mut Inherited,
    host: &str,
    port: &str,
    log_label: &str,
) -> io::Result<std::net::TcpListener> {
    if !inherited.has_passed_a_socket() {
        return bind(host, port, log_label);
    }

    let mut configured = Vec::new();
    for host in host.split(',').map(str::trim).filter(|host| !host.is_empty()) {
        configured.extend(resolve(host, port)?);
    }

    // Take the inherited sockets one by one, until one of them has a configured address.
    let mut others = Vec::new();
    let mut found = None;
    while let Some(fd) = inherited.listener() {
        let listener = std::net::TcpListener::from(fd);
        let address = listener.local_addr()?;
        // A configured port of 0 matches any port.
        let matches_address = |wanted: &SocketAddr| {
            wanted.ip() == address.ip() && (wanted.port() == address.port() || wanted.port() == 0)
        };
        if configured.iter().any(matches_address) {
            listener.set_nonblocking(true)?;
            tracing::info!("Listening {log_label}on {address} (socket inherited from the previous run)");
            found = Some(listener);
            break;
        }
        others.push((listener, address));
    }

    // An inherited socket with another address but the same port can block the new socket, for example if it
    // has the wildcard address.
    for (other, address) in others {
        if found.is_none() && configured.iter().any(|wanted| wanted.port() == address.port()) {
            close_unused(other);
        } else {
            inherited.put_back(other.into());
        }
    }
    found.map_or_else(|| bind_when_released(host, port, log_label), Ok)
}

/// Like [`bind`], but first gives the service manager time to close its copy of the previous socket.
fn bind_when_released(host: &str, port: &str, log_label: &str) -> io::Result<std::net::TcpListener> {
    const TIME_LIMIT: Duration = Duration::from_secs(10);
    const INTERVAL: Duration = Duration::from_millis(100);

    let deadline = Instant::now() + TIME_LIMIT;
    loop {
        match bind(host, port, log_label) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(INTERVAL);
            }
            result => return result,
        }
    }
}

/// Closes the inherited listening sockets that were not reused.
pub fn close_others(inherited: &mut Inherited) {
    while let Some(fd) = inherited.listener() {
        close_unused(fd.into());
    }
}

fn close_unused(listener: std::net::TcpListener) {
    if let Ok(address) = listener.local_addr() {
        tracing::info!(
            "closing the socket on {address} from the previous run: this address is no longer configured"
        );
    }
    drop(listener);
}

/// Resolves a listen address.
///
/// # Errors
/// Fails if the host or port cannot be resolved. The error names both.
fn resolve(host: &str, port: &str) -> io::Result<Vec<SocketAddr>> {
    look_up(host, Some(port), Retry::WhileNoNameServer)
        .map_err(|error| unresolved(host, &format!("{host}:{port}"), error))
}

/// Whether a name lookup is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    /// Repeat the lookup for up to 30 seconds while no name server responds.
    WhileNoNameServer,
}

/// Queries the system resolver.
///
/// # Errors
/// Returns the resolver's last error.
pub(super) fn look_up(host: &str, port: Option<&str>, retry: Retry) -> Result<Vec<SocketAddr>, LookupError> {
    let mut tries = 0;
    loop {
        let hints =
            AddrInfoHints { socktype: libc::SOCK_STREAM, flags: libc::AI_PASSIVE, ..Default::default() };
        let error = match getaddrinfo(Some(host), port, Some(hints)) {
            Ok(found) => return Ok(found.filter_map(|info| info.ok().map(|info| info.sockaddr)).collect()),
            Err(error) => error,
        };
        tries += 1;
        if retry == Retry::Never || !matches!(error.kind(), LookupErrorKind::Again) || tries >= 30 {
            return Err(error);
        }
        if tries == 1 {
            tracing::warn!("{}; retrying for 30 s", no_name_server(host));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Accepts connections forever and passes them to `admit`, which returns the reason if it rejects one.
///
/// Unlike [`coordinatool_system::accept::Incoming`], this does not leave peers in the backlog when the
/// process is out of file descriptors. It closes their connections, so that a mover notices the refusal
/// immediately.
pub async fn accept(listener: TcpListener, admit: impl FnMut(TcpStream, SocketAddr) -> Result<(), String>) {
    accept_each(listener, admit).await;
}

/// Accepts connections forever and passes them to `admit`, whose error is logged as the reason for a refusal.
///
/// When the process is out of file descriptors, new connections are closed, so that a mover notices at once.
pub(crate) async fn accept_each<Reason: fmt::Display>(
    listener: TcpListener,
    mut admit: impl FnMut(TcpStream, SocketAddr) -> Result<(), Reason>,
) {
    let mut spare_descriptor = File::open("/dev/null").ok();
    let warnings = RateLimitedLog::default();

    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                if let Err(reason) = admit(stream, peer) {
                    warnings
                        .log_event("connection_refused", format_args!("Clients: {peer} refused: {reason}"));
                }
            }
            Err(error) if is_out_of_files(&error) => {
                // A connection left in the backlog would wake this loop continuously. Free the spare
                // descriptor, so that the connection can be accepted and closed.
                drop(spare_descriptor.take());
                let peer = close_next(&listener).await.map(|peer| format!("{peer} ")).unwrap_or_default();
                warnings.log_event(
                    "connection_refused",
                    format_args!("Clients: {peer}refused: Could not accept connection: {error}"),
                );

                spare_descriptor = File::open("/dev/null").ok();
                if spare_descriptor.is_none() {
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                warnings.log(format_args!("Clients: Could not accept connection: {error}"));
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Accepts and closes the next waiting connection. Returns the peer's address.
async fn close_next(listener: &TcpListener) -> Option<SocketAddr> {
    let (_, peer) = tokio::time::timeout(Duration::from_millis(10), listener.accept()).await.ok()?.ok()?;
    Some(peer)
}

/// Returns whether the peer has already closed a connection that has waited in the listen queue. The `ehlo`
/// on such a connection must be ignored, because its claims may be outdated. The mover may have received more
/// requests from another daemon after it sent that `ehlo`.
pub(crate) fn has_peer_closed(stream: &TcpStream) -> bool {
    let mut fds = [PollFd::new(stream, PollFlags::RDHUP)];
    poll(&mut fds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

fn is_out_of_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

/// Why a new connection is closed.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("the limit of {0} connections is reached (set by max_connections or the open file limit)")]
    TooManyConnections(usize),
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(transparent)]
    Socket(#[from] io::Error),
}

/// Sets up new connections from all listeners: plain TCP, TLS and the local socket.
#[derive(Debug)]
pub struct Acceptor {
    shell: Rc<Shell>,
    names: Names,
    limits: Limits,
    max_connections: usize,
    credentials: Credentials,
    inputs: Rc<Inputs>,
    last_id: Cell<u64>,
    started: Instant,
}

impl Acceptor {
    pub fn new(
        shell: Rc<Shell>,
        names: Names,
        limits: Limits,
        max_connections: usize,
        credentials: Credentials,
    ) -> Self {
        let inputs = Rc::new(Inputs::new(limits.inputs));
        Self {
            shell,
            names,
            limits,
            max_connections,
            credentials,
            inputs,
            last_id: Cell::new(0),
            started: Instant::now(),
        }
    }

    /// Starts serving a connection from the plain TCP port.
    ///
    /// # Errors
    /// Returns the reason if the peer is rejected.
    pub fn plain(&self, stream: TcpStream, address: SocketAddr) -> Result<(), String> {
        if self.shell.tenure().is_some()
            && self.started.elapsed() < BACKLOG_DRAIN_TIME
            && has_peer_closed(&stream)
        {
            return Ok(());
        }
        self.begin(Transport::plain(stream), Principal::Plain, Address::Inet(address))
            .map_err(|rejection| rejection.to_string())
    }

    /// Starts serving a connection from the local socket.
    ///
    /// # Errors
    /// Returns the reason if the peer is rejected.
    pub fn local(&self, stream: UnixStream, name: String) -> Result<(), String> {
        self.begin(Transport::local(stream), Principal::Local, Address::Local(name))
            .map_err(|rejection| rejection.to_string())
    }

    /// Starts serving each connection that completes the TLS handshake, until the channel closes.
    pub async fn arrivals(&self, mut arrivals: Receiver<Arrival>) {
        let warnings = RateLimitedLog::default();
        while let Some(Arrival { stream, session, address, principal }) = arrivals.recv().await {
            tracing::debug!(event = "peer_authenticated", "Clients: {address} authenticated as {principal}");
            let begun = match TcpStream::from_std(stream) {
                Ok(stream) => self.begin(Transport::tls(stream, session), principal, Address::Inet(address)),
                Err(error) => Err(error.into()),
            };
            if let Err(rejection) = begun {
                warnings.log(format_args!("Clients: {address} refused: {rejection}"));
            }
        }
    }

    fn begin(&self, transport: Transport, principal: Principal, address: Address) -> Result<(), Rejection> {
        if self.shell.connections() >= self.max_connections {
            return Err(Rejection::TooManyConnections(self.max_connections));
        }
        let policy = self.credentials.policy();
        let access = policy.access_of(&principal)?;

        let id = ConnId(self.last_id.get() + 1);
        self.last_id.set(id.0);
        let label = address.to_string();
        let identity = PeerIdentity::new(principal, access, policy);
        let connection = Connection::new(id, transport, label.clone(), identity);
        let connection = Rc::new(connection.with_tenure(self.shell.tenure().cloned()));
        self.shell.connected(Rc::clone(&connection), label);

        let Limits { message_bytes, depth, handshake, .. } = self.limits;
        let wire = coordinatool_hsm_protocol::wire::Limits { message_bytes, depth };
        let shell = Rc::clone(&self.shell);
        let inputs = Rc::clone(&self.inputs);
        let task = connection::serve(shell, connection, address, self.names.clone(), wire, handshake, inputs);
        tokio::task::spawn_local(task);
        Ok(())
    }
}
