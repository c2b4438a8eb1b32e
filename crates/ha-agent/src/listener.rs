//! Managers that connect: who they are is proven before a byte of theirs is looked at.

use std::cell::Cell;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_io::framed;
use coordinatool_ha_io::framed::Stream;
use coordinatool_ha_model::ids::LinkId;
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_system::accept::{AddressLimit, Incoming};
use coordinatool_tls::pki::Endpoint;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

use super::shell::Input;

/// Connections at the same time.
const MAX_LINKS: usize = 16;
/// Connections that have not proven who they are.
const MAX_STRANGERS: usize = 64;
/// The same from one address: who knocks all the time must not keep managers out.
const MAX_FROM_ONE: usize = 8;
/// After this time without a word the other machine is asked whether it is still there.
const SILENCE: Duration = Duration::from_secs(20);
/// Time to prove it.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time for the first message.
const GREETING: Duration = Duration::from_secs(30);
/// Messages that wait for a slow manager, before its connection is closed.
pub const MAX_WAITING: usize = 4096;

/// Listens; without addresses on all of the machine.
///
/// # Errors
/// When an address cannot be listened on.
pub fn listen(addresses: &[SocketAddr], port: u16) -> Result<Vec<std::net::TcpListener>, String> {
    let bind = |address: SocketAddr| {
        bind(address).map_err(|error| format!("cannot listen on {address}: {error} (--listen, --port)"))
    };
    if addresses.is_empty() {
        // One socket for both families, where there is IPv6 at all.
        let both = bind(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port));
        return both
            .or_else(|_| bind(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port)))
            .map(|one| vec![one]);
    }
    addresses.iter().copied().map(bind).collect()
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

/// Accepts connections for as long as the agent runs. Without an endpoint nobody has to prove anything.
pub fn start(
    listeners: Vec<std::net::TcpListener>,
    endpoint: Option<&Endpoint>,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let links = Rc::new(Links { last: Cell::new(0), room: Semaphore::new(MAX_LINKS) });
    for listener in listeners {
        let listener = TcpListener::from_std(listener)?;
        tokio::task::spawn_local(accept(listener, endpoint.cloned(), Rc::clone(&links), inputs.clone()));
    }
    Ok(())
}

/// The connections of all listeners.
struct Links {
    last: Cell<u64>,
    room: Semaphore,
}

async fn accept(
    listener: TcpListener,
    endpoint: Option<Endpoint>,
    links: Rc<Links>,
    inputs: mpsc::Sender<Input>,
) {
    let mut incoming = Incoming::new(listener, "cannot accept a connection").max_connections(MAX_STRANGERS);
    let mut sources = AddressLimit::new(MAX_FROM_ONE);
    loop {
        let (stream, from, stranger) = incoming.accept().await;
        let Some(source) = sources.admit(from.ip()) else {
            tracing::debug!(%from, "refused: {MAX_FROM_ONE} others from there have not proven who they are");
            continue;
        };
        if let Err(error) = notice_the_end(&stream) {
            tracing::debug!(%from, "no keepalives: {error}");
        }
        let endpoint = endpoint.clone();
        let links = Rc::clone(&links);
        let inputs = inputs.clone();
        tokio::task::spawn_local(async move {
            let stream = prove(endpoint, stream, from).await;
            drop((stranger, source));
            let Some(stream) = stream else { return };
            let Ok(_permit) = links.room.try_acquire() else {
                tracing::warn!(%from, "refused: {MAX_LINKS} connections are enough");
                return;
            };
            links.last.set(links.last.get() + 1);
            serve(stream, from, LinkId(links.last.get()), inputs).await;
        });
    }
}

/// A manager whose machine is gone ends nothing, and one that has sealed nothing is sent nothing: such connections would
/// stay for ever.
fn notice_the_end(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let ask = TcpKeepalive::new().with_time(SILENCE).with_interval(SILENCE / 4).with_retries(4);
    socket.set_tcp_keepalive(&ask)?;
    socket.set_tcp_user_timeout(Some(SILENCE * 2))
}

async fn prove(endpoint: Option<Endpoint>, stream: TcpStream, from: SocketAddr) -> Option<Box<dyn Stream>> {
    let Some(endpoint) = endpoint else { return Some(Box::new(stream)) };
    match tokio::time::timeout(HANDSHAKE, endpoint.accept(stream)).await {
        Ok(Ok((stream, peer))) => {
            tracing::debug!(%from, ?peer, "a manager connected");
            Some(Box::new(stream))
        }
        Ok(Err(error)) => {
            tracing::warn!(%from, "refused: {error}");
            None
        }
        Err(_) => {
            tracing::warn!(%from, "refused: no handshake within {HANDSHAKE:?}");
            None
        }
    }
}

async fn serve(stream: Box<dyn Stream>, from: SocketAddr, link: LinkId, inputs: mpsc::Sender<Input>) {
    let (reader, writer) = tokio::io::split(stream);
    let (outgoing, frames) = mpsc::channel(MAX_WAITING);
    let closed = Rc::new(tokio::sync::Notify::new());
    if inputs.send(Input::Connected { link, outgoing, closed: Rc::clone(&closed) }).await.is_err() {
        return;
    }
    let write = framed::write(writer, frames);
    let heard = Cell::new(false);
    let read = framed::read(reader, async |message: ToAgent| {
        heard.set(true);
        inputs.send(Input::Event(link, Event::Received { link, message })).await.is_ok()
    });
    let mute = async {
        tokio::time::sleep(GREETING).await;
        if heard.get() {
            std::future::pending::<()>().await;
        }
    };
    tokio::pin!(write);
    let ended = tokio::select! {
        ended = read => ended,
        ended = &mut write => ended,
        () = mute => Err(io::ErrorKind::TimedOut.into()),
        // What was sent before still goes out, but nothing more is listened to.
        () = closed.notified() => write.await,
    };
    tracing::debug!(%from, %link, ?ended, "a connection is gone");
    let _ = inputs.send(Input::Event(link, Event::Disconnected { link })).await;
}
