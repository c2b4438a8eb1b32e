//! Accepts TLS connections on a dedicated thread, so that slow or frequent handshakes do not delay connected
//! peers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use std::time::{Duration, SystemTime};

use coordinatool_system::rate_limited_log::RateLimitedLog;
use coordinatool_tls::mover::handshake::is_from_other_authority;
use rustls::server::Acceptor;
use rustls::{CertificateError, ServerConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio_rustls::LazyConfigAcceptor;

use super::credentials::Credentials;
use super::policy::Principal;
use crate::listener::accept_each;

/// Maximum number of concurrent handshakes. A low open file limit reduces it. At the maximum, a new handshake
/// aborts the oldest one, because legitimate handshakes take only milliseconds.
pub const MAX_HANDSHAKES: usize = 512;
/// Maximum number of authenticated connections queued for the main loop.
const MAX_QUEUED_ARRIVALS: usize = 64;
/// Timeout of a handshake, unless `handshake_timeout_ms` is lower.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a handshake waits for the credential files to be checked for changes.
const FILE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a rejected peer gets to read the TLS alert.
const ALERT_LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection that has completed the TLS handshake.
#[derive(Debug)]
pub struct Arrival {
    /// The socket, in non-blocking mode.
    pub stream: std::net::TcpStream,
    pub session: Box<ServerConnection>,
    pub address: SocketAddr,
    pub principal: Principal,
}

/// Handle to the TLS thread, which exits when the handle is dropped.
#[derive(Debug)]
pub struct TlsListener {
    _stop: oneshot::Sender<()>,
}

impl TlsListener {
    /// Starts the thread and returns a channel of authenticated connections.
    ///
    /// `configured_timeout` can only shorten `HANDSHAKE_TIMEOUT`, and zero leaves it unchanged. A connection
    /// beyond `max_handshakes` aborts the oldest handshake.
    ///
    /// # Errors
    /// Fails if the thread or its runtime cannot be created.
    pub fn start(
        listener: std::net::TcpListener,
        credentials: Credentials,
        configured_timeout: Duration,
        max_handshakes: usize,
    ) -> io::Result<(Self, Receiver<Arrival>)> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (arrived, arrivals) = channel(MAX_QUEUED_ARRIVALS);
        let handshake_timeout = if configured_timeout.is_zero() {
            HANDSHAKE_TIMEOUT
        } else {
            HANDSHAKE_TIMEOUT.min(configured_timeout)
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("tls".into()).spawn(move || {
            let handshakes = Handshakes {
                credentials,
                handshake_timeout,
                max_handshakes,
                arrived,
                in_progress: RefCell::default(),
                checking_files: Rc::default(),
                warnings: RateLimitedLog::default(),
                overload_warnings: RateLimitedLog::default(),
                last_number: Cell::new(0),
            };
            tokio::task::LocalSet::new().block_on(&runtime, Rc::new(handshakes).serve(listener, stopped));
        })?;
        Ok((Self { _stop: stop }, arrivals))
    }
}

/// Logs a daily warning about certificates that expire soon.
async fn warn_about_expiry(credentials: Credentials) {
    loop {
        tokio::time::sleep(Duration::from_secs(86_400)).await;
        for warning in credentials.warnings(SystemTime::now()) {
            tracing::warn!("TLS: {warning}");
        }
    }
}

/// The state of all handshakes in progress.
struct Handshakes {
    credentials: Credentials,
    handshake_timeout: Duration,
    max_handshakes: usize,
    arrived: Sender<Arrival>,
    /// Keyed by sequence number, so the first entry is the oldest.
    in_progress: RefCell<BTreeMap<u64, AbortHandle>>,
    /// A check of the credential files is in progress.
    checking_files: Rc<Cell<bool>>,
    warnings: RateLimitedLog,
    overload_warnings: RateLimitedLog,
    last_number: Cell<u64>,
}

impl Handshakes {
    async fn serve(self: Rc<Self>, listener: std::net::TcpListener, stopped: oneshot::Receiver<()>) {
        let listener = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!("TLS: cannot listen: {error}"),
        };

        let accepting = accept_each(listener, |stream, address| {
            self.start_handshake(stream, address);
            Ok::<(), !>(())
        });
        tokio::select! {
            () = accepting => {}
            () = warn_about_expiry(self.credentials.clone()) => {}
            _ = stopped => {}
        }
    }

    fn start_handshake(self: &Rc<Self>, stream: TcpStream, address: SocketAddr) {
        if self.in_progress.borrow().len() >= self.max_handshakes
            && let Some((_, oldest)) = self.in_progress.borrow_mut().pop_first()
        {
            oldest.abort();
            let max_handshakes = self.max_handshakes;
            self.overload_warnings.log(format_args!(
                "TLS: more than {max_handshakes} concurrent handshakes; aborting the oldest"
            ));
        }

        let number = self.last_number.get() + 1;
        self.last_number.set(number);
        let task = tokio::task::spawn_local(Rc::clone(self).run_handshake(number, stream, address));
        self.in_progress.borrow_mut().insert(number, task.abort_handle());
    }

    async fn run_handshake(self: Rc<Self>, number: u64, stream: TcpStream, address: SocketAddr) {
        let handshake_timeout = self.handshake_timeout;
        let handshake = handshake(stream, address, &self.credentials, &self.checking_files);

        match tokio::time::timeout(handshake_timeout, handshake).await {
            Ok(Ok(arrival)) => {
                // An authenticated peer must not be aborted while it waits for room in the main loop's queue.
                self.in_progress.borrow_mut().remove(&number);
                let _ = self.arrived.send(arrival).await;
            }
            Ok(Err(Failure { error, stream })) => {
                self.warnings
                    .log_event("tls_refused", format_args!("TLS: {address} refused: {}", explain(&error)));
                if let Some(stream) = stream {
                    close_gracefully(stream).await;
                }
            }
            Err(_) => self.warnings.log(format_args!(
                "TLS: {address} refused: the handshake did not finish within {handshake_timeout:?}"
            )),
        }
        self.in_progress.borrow_mut().remove(&number);
    }
}

/// Describes a handshake error for the log.
fn explain(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidMessage(_)) => format!("the peer is not using TLS ({error})"),
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(reason))) => reason.0.to_string(),
        Some(rustls::Error::InvalidCertificate(reason)) if is_from_other_authority(reason) => format!(
            "invalid peer certificate: it is from another certificate authority than the one in tls_ca \
             ({reason})"
        ),
        Some(rustls::Error::InvalidCertificate(reason)) => format!("invalid peer certificate: {reason}"),
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("the peer rejected the handshake and may not trust this daemon (TLS alert {alert:?})")
        }
        _ => error.to_string(),
    }
}

/// A handshake that has failed.
struct Failure {
    error: io::Error,
    /// The connection, if the peer still has to read a TLS alert.
    stream: Option<TcpStream>,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self { error, stream: None }
    }
}

/// Performs the handshake and authenticates the peer, after reloading the credential files if they have
/// changed. A failure returns the stream if the peer still has to read a TLS alert.
async fn handshake(
    stream: TcpStream,
    address: SocketAddr,
    credentials: &Credentials,
    checking_files: &Rc<Cell<bool>>,
) -> Result<Arrival, Failure> {
    refresh_credentials(credentials, checking_files).await;

    // The client's ALPN name selects the certificate or one of the pre-shared keys.
    let after_hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let Some(config) = credentials.config(after_hello.client_hello().alpn()) else {
        let error = io::Error::other(unsupported_alpn_message(after_hello.client_hello().alpn()));
        // Continue with an arbitrary TLS configuration, so that the handshake fails with the correct alert.
        let stream = match credentials.any_config() {
            Some(config) => {
                after_hello.into_stream(config).into_fallible().await.err().map(|(_, stream)| stream)
            }
            None => None,
        };
        return Err(Failure { error, stream });
    };

    let (stream, session) = match after_hello.into_stream(config).into_fallible().await {
        Ok(stream) => stream.into_inner(),
        Err((error, stream)) => return Err(Failure { error, stream: Some(stream) }),
    };
    let principal = authenticate(&session, credentials)?;
    Ok(Arrival { stream: stream.into_std()?, session: Box::new(session), address, principal })
}

/// Identifies the peer of a completed handshake. Fails if it has no access at all.
fn authenticate(session: &ServerConnection, credentials: &Credentials) -> io::Result<Principal> {
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.ok_or_else(|| io::Error::other("the peer presented no certificate"))?;

    let principal = credentials.principal(session.alpn_protocol(), certificate).map_err(io::Error::other)?;
    credentials.policy().access_of(&principal).map_err(io::Error::other)?;
    Ok(principal)
}

/// Reloads the credential files if they have changed. If the file system hangs, handshakes continue with the
/// previous credentials, and no second check starts until the first finishes.
async fn refresh_credentials(credentials: &Credentials, checking_files: &Rc<Cell<bool>>) {
    if checking_files.replace(true) {
        return;
    }
    let files = credentials.clone();
    let checking_files = Rc::clone(checking_files);
    let check = tokio::task::spawn_local(async move {
        // The task only fails if it panics, and a panic terminates the daemon.
        let _ = tokio::task::spawn_blocking(move || files.refresh()).await;
        checking_files.set(false);
    });
    let _ = tokio::time::timeout(FILE_CHECK_TIMEOUT, check).await;
}

/// Closes a rejected connection gracefully. Closing with unread input would reset the connection, and the
/// peer could lose the TLS alert.
async fn close_gracefully(mut stream: TcpStream) {
    let _ = stream.shutdown().await;
    let drained = async {
        let mut rest = [0; 4096];
        for _ in 0..64 {
            if !matches!(stream.read(&mut rest).await, Ok(length) if length > 0) {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(ALERT_LINGER_TIMEOUT, drained).await;
}

/// Explains why none of the client's ALPN names is supported.
fn unsupported_alpn_message<'a>(alpn: Option<impl Iterator<Item = &'a [u8]>>) -> String {
    let names = alpn.into_iter().flatten().take(4);
    let names: Vec<String> =
        names.map(|name| String::from_utf8_lossy(&name[..name.len().min(64)]).into()).collect();
    let psk = names.iter().find_map(|name| name.strip_prefix(coordinatool_tls::mover::ALPN_PSK));
    match psk {
        Some(id) => {
            format!("the peer uses the pre-shared key {id:?}, which is not configured on this daemon")
        }
        None if names.is_empty()
            || names.iter().any(|name| name.as_bytes() == coordinatool_tls::mover::ALPN_CERTIFICATE) =>
        {
            "the peer uses a certificate, but only pre-shared keys are configured".to_owned()
        }
        None => format!("the peer requested the protocols {names:?} instead of the mover protocol"),
    }
}
