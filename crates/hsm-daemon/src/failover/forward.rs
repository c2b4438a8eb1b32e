//! Serves the mover ports of a standby.
//!
//! A mover that knows other hosts is told to try them. Every other peer of the plain port, such as a mover
//! with the C version's library, is forwarded to the active daemon. TLS connections are closed: their peers
//! always accept a list of hosts, and the active daemon's certificate would not match this host's name.
//!
//! While no daemon is active, connections wait in the listen queue, so that they are served as soon as one
//! is.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_hsm_core::failover::Active;
use coordinatool_hsm_protocol::errno::EREMOTE;
use coordinatool_hsm_protocol::message::{Message, Reply};
use coordinatool_hsm_protocol::wire::{Decoder, Limits, parse_message_with, write_reply};
use coordinatool_system::rate_limited_log::RateLimitedLog;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::View;
use crate::listener::{accept_each, has_peer_closed};

/// The maximum number of connections that a standby forwards at a time.
const MAX_CONNECTIONS: usize = 4096;
/// A peer whose first message is longer than this is forwarded without reading the rest of it first.
const MAX_FIRST_MESSAGE_BYTES: usize = 1 << 20;
/// The timeout for a peer's first message, and for connecting to the active daemon.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A forwarded connection is closed if either side does not acknowledge packets for this long. It is short,
/// because the active daemon cannot check by itself whether a forwarded mover is still alive.
const DEAD_AFTER: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("this standby is already forwarding {MAX_CONNECTIONS} connections")]
struct TooManyConnections;

/// The connections that a standby is redirecting or forwarding. Dropping this closes them.
#[derive(Default)]
struct Peers {
    tasks: JoinSet<()>,
    warnings: Rc<RateLimitedLog>,
}

impl Peers {
    fn admit(
        &mut self,
        stream: TcpStream,
        peer: SocketAddr,
        active: &Active,
    ) -> Result<(), TooManyConnections> {
        // Finished tasks count towards the limit until they are joined.
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.len() >= MAX_CONNECTIONS {
            return Err(TooManyConnections);
        }

        let active = active.clone();
        let warnings = Rc::clone(&self.warnings);
        self.tasks.spawn_local(async move {
            if let Err(error) = serve_peer(stream, &active).await {
                warnings.log(format_args!("Clients: cannot forward {peer} to {}: {error}", active.name));
            }
        });
        Ok(())
    }
}

/// Redirects or forwards the peers of a standby until this future is dropped, which also closes the forwarded
/// connections.
///
/// The forwarded connections are also closed when a daemon with another epoch becomes active.
pub(crate) async fn serve(
    plain: Option<&std::net::TcpListener>,
    tls: Option<&std::net::TcpListener>,
    mut view: watch::Receiver<View>,
) -> io::Result<!> {
    let mut peers = Peers::default();
    let mut forwarded_epoch = None;
    loop {
        let other_active = view.borrow_and_update().other_active.clone();
        // While no daemon is active, new connections wait in the listen queue.
        let Some(active) = other_active else {
            view.changed().await.map_err(io::Error::other)?;
            continue;
        };

        // Disconnect the movers of a replaced daemon. The C version's library would not notice that its
        // daemon has stopped responding.
        if forwarded_epoch.replace(active.epoch) != Some(active.epoch) {
            peers.tasks.abort_all();
        }

        tokio::select! {
            result = accept_on(plain, |stream, peer| peers.admit(stream, peer, &active)) => result?,
            // Close each TLS connection: the active daemon's certificate would not match this host's name.
            result = accept_on(tls, |_, _| Ok(())) => result?,
            changed = view.wait_for(|view| view.other_active.as_ref() != Some(&active)) => {
                changed.map_err(io::Error::other)?;
            }
        }
    }
}

async fn accept_on(
    listener: Option<&std::net::TcpListener>,
    admit: impl FnMut(TcpStream, SocketAddr) -> Result<(), TooManyConnections>,
) -> io::Result<()> {
    let Some(listener) = listener else { return std::future::pending().await };
    accept_each(TcpListener::from_std(listener.try_clone()?)?, admit).await;
    Ok(())
}

/// Redirects or forwards one peer. Only a failure to reach the active daemon is an error.
///
/// A peer that has already disconnected, or sends no complete message within `SETUP_TIMEOUT`, is dropped
/// silently.
async fn serve_peer(mut peer: TcpStream, active: &Active) -> io::Result<()> {
    // The connection may have waited in the listen queue for so long that its `ehlo` is outdated.
    if has_peer_closed(&peer) {
        return Ok(());
    }
    let Ok(Ok((received, first))) = timeout(SETUP_TIMEOUT, read_first_message(&mut peer)).await else {
        return Ok(());
    };

    // A mover that knows other hosts connects to the active daemon by itself.
    if matches!(first, Some(Message::Ehlo(ehlo)) if ehlo.features.other_hosts) {
        let mut reply = Vec::new();
        write_reply(&Reply::Error { command: "ehlo", status: EREMOTE, error: "it is a standby" }, &mut reply);
        // The mover tries its next host whether or not it gets the reply.
        let _ = peer.write_all(&reply).await;
        return Ok(());
    }

    let mut daemon = connect_to_active(active, &peer).await?;
    set_keepalive(&peer)?;
    set_keepalive(&daemon)?;

    // Pass on the bytes that were read to identify the peer, and then everything else.
    daemon.write_all(&received).await?;
    drop(received);
    if let Err(error) = copy_bidirectional(&mut peer, &mut daemon).await {
        tracing::debug!("Clients: a connection that was forwarded to {} has failed: {error}", active.name);
    }
    Ok(())
}

async fn connect_to_active(active: &Active, peer: &TcpStream) -> io::Result<TcpStream> {
    let Some(address) = active.identity.mover_address.as_deref() else {
        return Err(io::Error::other("the active daemon has no plain port"));
    };
    let daemon = timeout(SETUP_TIMEOUT, TcpStream::connect(address)).await??;

    // This standby would forward the connection to itself without end.
    if daemon.peer_addr()? == peer.local_addr()? {
        return Err(io::Error::other(format!(
            "the active daemon's address {address} leads back to this standby; correct `host` in \
             coordinatool.conf"
        )));
    }
    Ok(daemon)
}

/// Returns the bytes received so far, and the first message if it is valid and not too long.
async fn read_first_message(peer: &mut TcpStream) -> io::Result<(Vec<u8>, Option<Message>)> {
    let mut decoder = Decoder::new(Limits { message_bytes: MAX_FIRST_MESSAGE_BYTES, ..Limits::default() });
    let mut received = Vec::new();
    loop {
        let start = received.len();
        if peer.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        decoder.push(&received[start..]);
        match decoder.next_object() {
            Ok(None) => {}
            Ok(Some(object)) => return Ok((received, parse_message_with(object, |_, _, _| {}).ok())),
            Err(_) => return Ok((received, None)),
        }
    }
}

fn set_keepalive(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(DEAD_AFTER))?;
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL),
    )
}
