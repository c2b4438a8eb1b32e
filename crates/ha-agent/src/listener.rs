//! Accepts connections from managers. No message is parsed before the TLS handshake has authenticated the
//! peer.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_ha_api::ids::LinkId;
use coordinatool_ha_core::agent::Event;
use coordinatool_ha_io::framed;
use coordinatool_ha_io::framed::Stream;
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_system::accept::{AddressLimit, Incoming};
use coordinatool_tls::pki::Endpoint;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

use super::shell::Input;

/// Maximum number of authenticated connections.
const MAX_LINKS: usize = 16;
/// Maximum number of connections that have not finished the handshake.
const MAX_HANDSHAKES: usize = 64;
/// Limits unfinished handshakes per source address, so that one noisy peer cannot lock managers out.
const MAX_HANDSHAKES_PER_ADDRESS: usize = 8;
/// Idle time after which TCP keepalive probes start.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(20);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The connection to a slow manager is closed when its send queue exceeds this length.
pub(crate) const MAX_QUEUED_MESSAGES: usize = 4096;

/// Binds a listening socket to each address, or to all local addresses if `addresses` is empty.
///
/// # Errors
/// Fails if an address cannot be bound.
pub(crate) fn listen(addresses: &[SocketAddr], port: u16) -> Result<Vec<std::net::TcpListener>> {
    if !addresses.is_empty() {
        return addresses.iter().copied().map(listen_on).collect();
    }

    // Try a dual-stack socket first, and fall back to IPv4 if IPv6 is unavailable.
    let listener = listen_on(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port))
        .or_else(|_| listen_on(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port)))?;
    Ok(vec![listener])
}

fn listen_on(address: SocketAddr) -> Result<std::net::TcpListener> {
    bind(address)
        .map_err(|error| format!("cannot listen on {address}: {error}; check --listen and --port").into())
}

fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(64)?;
    Ok(socket.into())
}

/// Spawns the tasks that accept connections until the agent exits. Without an `endpoint`, peers are not
/// authenticated.
pub(crate) fn start(
    listeners: Vec<std::net::TcpListener>,
    endpoint: Option<&Endpoint>,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let links = Rc::new(Links { last_id: Cell::new(0), permits: Semaphore::new(MAX_LINKS) });
    for listener in listeners {
        let listener = TcpListener::from_std(listener)?;
        tokio::task::spawn_local(accept(listener, endpoint.cloned(), Rc::clone(&links), inputs.clone()));
    }
    Ok(())
}

/// The last connection id and the connection limit, shared by all listeners.
struct Links {
    last_id: Cell<u64>,
    permits: Semaphore,
}

impl Links {
    fn next_id(&self) -> LinkId {
        self.last_id.set(self.last_id.get() + 1);
        LinkId(self.last_id.get())
    }
}

/// Accepts connections forever, and serves each in its own task. A connection is dropped if its source
/// address has too many unfinished handshakes, or if `MAX_LINKS` authenticated connections exist already.
async fn accept(
    listener: TcpListener,
    endpoint: Option<Endpoint>,
    links: Rc<Links>,
    inputs: mpsc::Sender<Input>,
) {
    let mut incoming = Incoming::new(listener, "cannot accept a connection").max_connections(MAX_HANDSHAKES);
    let mut handshakes_per_address = AddressLimit::new(MAX_HANDSHAKES_PER_ADDRESS);
    loop {
        let (stream, from, handshake_permit) = incoming.accept().await;
        let Some(address_permit) = handshakes_per_address.admit(from.ip()) else {
            tracing::debug!(
                %from,
                "connection refused: this address already has {MAX_HANDSHAKES_PER_ADDRESS} unfinished \
                 handshakes"
            );
            continue;
        };

        if let Err(error) = enable_keepalive(&stream) {
            tracing::debug!(%from, "cannot enable TCP keepalives: {error}");
        }

        let endpoint = endpoint.clone();
        let links = Rc::clone(&links);
        let inputs = inputs.clone();
        tokio::task::spawn_local(async move {
            // The two permits limit only the handshakes, so they are released as soon as this one ends.
            let stream = authenticate(endpoint, stream, from).await;
            drop((handshake_permit, address_permit));
            let Some(stream) = stream else { return };

            // Only authenticated peers count against this limit, so that strangers cannot use it up.
            let Ok(_link_permit) = links.permits.try_acquire() else {
                tracing::warn!(%from, "connection refused: the limit of {MAX_LINKS} connections is reached");
                return;
            };
            serve(stream, from, links.next_id(), inputs).await;
        });
    }
}

/// Enables TCP keepalives. A manager whose machine has crashed does not close its connection, and the agent
/// sends nothing to a manager that has not registered its epoch. Without keepalives, such connections would
/// stay open forever.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE_TIME)
        .with_interval(KEEPALIVE_IDLE_TIME / 4)
        .with_retries(4);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(KEEPALIVE_IDLE_TIME * 2))
}

async fn authenticate(
    endpoint: Option<Endpoint>,
    stream: TcpStream,
    from: SocketAddr,
) -> Option<Box<dyn Stream>> {
    let Some(endpoint) = endpoint else { return Some(Box::new(stream)) };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, endpoint.accept(stream)).await {
        Ok(Ok((stream, peer))) => {
            tracing::debug!(%from, ?peer, "manager connected");
            Some(Box::new(stream))
        }
        Ok(Err(error)) => {
            tracing::warn!(event = "handshake_failed", %from, "connection refused: {error}");
            None
        }
        Err(_) => {
            tracing::warn!(
                %from,
                "connection refused: the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}"
            );
            None
        }
    }
}

/// Passes messages between an authenticated connection and the event loop, until either side closes it. It is
/// also closed if the peer sends no message within `FIRST_MESSAGE_TIMEOUT`.
async fn serve(stream: Box<dyn Stream>, from: SocketAddr, link: LinkId, inputs: mpsc::Sender<Input>) {
    let (reader, writer) = tokio::io::split(stream);
    let (outgoing, frames) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let close_requested = Rc::new(tokio::sync::Notify::new());
    let connected = Input::Connected { link, outgoing, close_requested: Rc::clone(&close_requested) };
    if inputs.send(connected).await.is_err() {
        // The event loop has ended.
        return;
    }

    let write = framed::write(writer, frames);
    let has_received = Cell::new(false);
    let read = framed::read(reader, async |message: ToAgent| {
        has_received.set(true);
        // Reading continues for as long as the event loop takes the messages.
        inputs.send(Input::Event(link, Event::Received { link, message })).await.is_ok()
    });

    // A peer that never sends anything must not keep one of the few connections.
    let first_message_timeout = async {
        tokio::time::sleep(FIRST_MESSAGE_TIMEOUT).await;
        if has_received.get() {
            std::future::pending::<()>().await;
        }
    };

    tokio::pin!(write);
    let result = tokio::select! {
        result = read => result,
        result = &mut write => result,
        () = first_message_timeout => Err(io::ErrorKind::TimedOut.into()),
        // The event loop has closed the connection. Flush the queued messages, but stop reading.
        () = close_requested.notified() => write.await,
    };

    tracing::debug!(%from, %link, ended = ?result, "connection closed");
    let _ = inputs.send(Input::Event(link, Event::Disconnected { link })).await;
}
