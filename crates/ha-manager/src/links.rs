//! Connections to agents.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use coordinatool_ha_api::ids::{HostId, LinkId};
use coordinatool_ha_core::engine::{ConnectError, Event};
use coordinatool_ha_io::framed;
use coordinatool_ha_io::framed::Stream;
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_tls::pki;
use coordinatool_tls::pki::{Endpoint, Expiry};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::names;

/// The maximum number of messages queued for a slow agent. If it is exceeded, the connection is closed.
const MAX_QUEUED_FRAMES: usize = 4096;

/// The delay between connection attempts to the different addresses of one host. Earlier attempts continue in
/// parallel.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// How often an agent whose certificate is about to expire is asked for its current one.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// The agent to connect to.
#[derive(Debug, Clone)]
pub(crate) struct ConnectRequest {
    /// The engine's id for this connection.
    pub link: LinkId,
    /// The host that the agent's certificate must name.
    pub host: HostId,
    /// A host name or an IP address.
    pub address: String,
    pub port: u16,
    /// The timeout for name resolution, the TCP connection and the TLS handshake together.
    pub timeout: Duration,
}

/// The manager's end of a connection. Dropping it sends the queued frames and then closes the connection.
#[derive(Debug)]
pub(crate) struct Link {
    frames: mpsc::Sender<Vec<u8>>,
    closed: Rc<Notify>,
    host: HostId,
    /// The expiry of the certificate that the agent has presented last.
    expiry: Rc<RefCell<Option<Expiry>>>,
}

/// An authenticated connection.
struct Connection {
    stream: Box<dyn Stream>,
    /// The expiry of the agent's certificate. `None` without TLS.
    expiry: Option<Expiry>,
}

impl Link {
    /// Connects to an agent, and reports the connection's events on `events` until it closes. Without a TLS
    /// `endpoint`, only loopback addresses are allowed and neither side is authenticated. This returns at
    /// once, and frames can be queued before the connection is established.
    pub(crate) fn open(
        request: ConnectRequest,
        endpoint: Option<Endpoint>,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let (frames, outgoing) = mpsc::channel(MAX_QUEUED_FRAMES);
        let closed = Rc::new(Notify::new());
        let expiry = Rc::new(RefCell::new(None));
        let handle = Self {
            frames,
            closed: Rc::clone(&closed),
            host: request.host.clone(),
            expiry: Rc::clone(&expiry),
        };

        tokio::task::spawn_local(async move {
            run_connection(&request, endpoint, outgoing, &events, &closed, &expiry).await;
        });
        handle
    }

    /// Returns the host and a warning if the agent's certificate expires soon.
    pub(crate) fn certificate_warning(&self, now: SystemTime) -> Option<(&HostId, String)> {
        let warning = self.expiry.borrow().as_ref()?.warning("the agent's certificate", now)?;
        Some((&self.host, warning))
    }

    /// Queues a frame. Returns false if the queue is full or closed, which means that the agent is not
    /// reading.
    pub(crate) fn send(&self, frame: Vec<u8>) -> bool {
        self.frames.try_send(frame).is_ok()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.closed.notify_one();
    }
}

/// Connects to an agent and transfers messages, until the connection ends or `close_requested` is notified.
/// Reports each stage on `events`, and keeps the expiry of the agent's certificate up to date.
async fn run_connection(
    request: &ConnectRequest,
    endpoint: Option<Endpoint>,
    outgoing: mpsc::Receiver<Vec<u8>>,
    events: &mpsc::Sender<Event>,
    close_requested: &Notify,
    certificate_expiry: &RefCell<Option<Expiry>>,
) {
    let link = request.link;
    let connected = tokio::select! {
        () = close_requested.notified() => return,
        connected = connect(request, endpoint.clone()) => connected,
    };
    let connection = match connected {
        Ok(connection) => connection,
        Err(error) => {
            tracing::debug!(host = %request.host, ?error, "cannot connect to the agent");
            let _ = events.send(Event::ConnectFailed { link, error }).await;
            return;
        }
    };

    certificate_expiry.replace(connection.expiry);
    if events.send(Event::Connected { link }).await.is_err() {
        return;
    }

    // `follow_renewal` never returns. It only runs for as long as the messages are transferred.
    let error = tokio::select! {
        error = transfer_messages(connection.stream, link, outgoing, events, close_requested) => error,
        never = follow_renewal(request, endpoint, certificate_expiry) => match never {},
    };

    // If the manager has closed the connection itself, there is no error, and the engine needs no event.
    if let Some(error) = error {
        tracing::debug!(host = %request.host, ?error, "disconnected");
        let _ = events.send(Event::Disconnected { link, error }).await;
    }
}

/// Updates `expiry` when the agent gets a new certificate. Only a TLS handshake shows the certificate, and a
/// connection can last for months. So while the expiry is near, this function regularly opens an extra
/// connection.
async fn follow_renewal(
    request: &ConnectRequest,
    endpoint: Option<Endpoint>,
    expiry: &RefCell<Option<Expiry>>,
) -> ! {
    loop {
        tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;

        let is_near = expiry.borrow().as_ref().is_some_and(|expiry| expiry.is_near(SystemTime::now()));
        if is_near && let Ok(mut connection) = connect(request, endpoint.clone()).await {
            expiry.replace(connection.expiry);
            let _ = tokio::time::timeout(request.timeout, connection.stream.shutdown()).await;
        }
    }
}

/// Transfers messages until the connection ends, and returns the cause. Returns `None` if the manager closed
/// it.
async fn transfer_messages(
    stream: Box<dyn Stream>,
    link: LinkId,
    outgoing: mpsc::Receiver<Vec<u8>>,
    events: &mpsc::Sender<Event>,
    close_requested: &Notify,
) -> Option<ConnectError> {
    let (reader, writer) = tokio::io::split(stream);
    let write = framed::write(writer, outgoing);
    let read = framed::read(reader, async |message: FromAgent| {
        events.send(Event::Received { link, message }).await.is_ok()
    });
    tokio::pin!(write);

    let result = tokio::select! {
        result = read => result,
        result = &mut write => result,
        () = close_requested.notified() => {
            // Send the queued frames first.
            let _ = write.await;
            return None;
        }
    };

    // An orderly close counts as `Refused`, because it shows that the host's kernel is running.
    Some(match result {
        Ok(()) => ConnectError::Refused("the agent closed the connection".to_owned()),
        // The peer has sent data that is not valid TLS or not a valid frame.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            ConnectError::Untrusted(error.to_string())
        }
        Err(error) => connect_error(&error),
    })
}

/// Tries all addresses of the host with staggered starts, so that an unresponsive address does not block the
/// others. `request.timeout` covers the name lookup and all attempts. If all fail, returns the error that
/// reveals the most about the host.
async fn connect(request: &ConnectRequest, endpoint: Option<Endpoint>) -> Result<Connection, ConnectError> {
    let deadline = Instant::now() + request.timeout;
    let addresses = resolve(request, deadline).await?;

    let mut attempts = JoinSet::new();
    for (position, address) in (0..).zip(addresses) {
        let request = request.clone();
        let endpoint = endpoint.clone();
        attempts.spawn_local(async move {
            tokio::time::sleep(NEXT_ADDRESS_DELAY * position).await;
            let attempt = connect_to(address, &request, endpoint);
            tokio::time::timeout_at(deadline, attempt).await.unwrap_or(Err(ConnectError::TimedOut))
        });
    }

    // The first connection wins. Returning drops the other attempts.
    let mut most_informative_error: Option<ConnectError> = None;
    while let Some(finished) = attempts.join_next().await {
        let error = match finished {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => error,
            Err(error) => ConnectError::Local(error.to_string()),
        };
        if most_informative_error.as_ref().is_none_or(|earlier| error_rank(&error) > error_rank(earlier)) {
            most_informative_error = Some(error);
        }
    }
    Err(most_informative_error
        .unwrap_or_else(|| ConnectError::Local(format!("{} has no address", request.address))))
}

async fn resolve(request: &ConnectRequest, deadline: Instant) -> Result<Vec<SocketAddr>, ConnectError> {
    let name = &request.address;
    match tokio::time::timeout_at(deadline, names::addresses(name, request.port)).await {
        Ok(Ok(addresses)) => Ok(addresses),
        Ok(Err(error)) => Err(ConnectError::Local(format!("cannot resolve {name}: {error}"))),
        Err(_) => Err(ConnectError::Local(format!("cannot resolve {name}: the name lookup timed out"))),
    }
}

/// Ranks an error by how much it reveals about the host. If all addresses fail, the error with the highest
/// rank is reported.
fn error_rank(error: &ConnectError) -> u8 {
    match error {
        ConnectError::Local(_) => 0,
        ConnectError::TimedOut => 1,
        ConnectError::Unreachable(_) => 2,
        ConnectError::Refused(_) => 3,
        ConnectError::Untrusted(_) => 4,
    }
}

async fn connect_to(
    address: SocketAddr,
    request: &ConnectRequest,
    endpoint: Option<Endpoint>,
) -> Result<Connection, ConnectError> {
    if endpoint.is_none() && !address.ip().is_loopback() {
        let error = format!("{address} is not a loopback address, which --insecure-loopback requires");
        return Err(ConnectError::Local(error));
    }
    let stream = TcpStream::connect(address).await.map_err(|error| connect_error(&error))?;
    let _ = stream.set_nodelay(true);
    let Some(endpoint) = &endpoint else { return Ok(Connection { stream: Box::new(stream), expiry: None }) };

    let names = [request.host.as_str(), &request.address];
    let stream = endpoint.connect(&names, stream).await.map_err(|error| connect_error(&error))?;
    let (_, session) = stream.get_ref();
    let expiry = session.peer_certificates().and_then(|chain| Expiry::of(chain.first()?));
    Ok(Connection { stream: Box::new(stream), expiry })
}

/// Classifies a connection error. The main distinction is whether the remote kernel is still alive.
fn connect_error(error: &io::Error) -> ConnectError {
    use io::ErrorKind as Kind;

    let text = error.to_string();
    if pki::is_distrust(error) {
        return ConnectError::Untrusted(text);
    }
    match error.kind() {
        Kind::ConnectionRefused
        | Kind::ConnectionReset
        | Kind::BrokenPipe
        | Kind::UnexpectedEof
        | Kind::ConnectionAborted => ConnectError::Refused(text),
        Kind::TimedOut => ConnectError::TimedOut,
        Kind::HostUnreachable | Kind::NetworkUnreachable | Kind::NetworkDown => {
            ConnectError::Unreachable(text)
        }
        _ => ConnectError::Local(text),
    }
}
