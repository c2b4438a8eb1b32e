//! Connections: HTTPS for browsers, and a unix socket for a reverse proxy. No password travels in the open.

use std::fs::{self, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use axum::Router;
use coordinatool_system::accept::{self, AddressLimit, Listener};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::App;
use super::certificate::{Certificate, host_name};
use crate::config::Config;
use crate::files::at;

const PORT: u16 = 8043;
const MAX_CONNECTIONS: usize = 2048;
const MAX_CONNECTIONS_PER_ADDRESS: usize = 512;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// For a handshake, for the head of a request, and between signs of life.
const PATIENCE: Duration = Duration::from_secs(30);
/// After so long a connection is closed, also one that has never said anything. Browsers make another one.
const LIFETIME: Duration = Duration::from_secs(600);
/// How often the certificate is read again.
const RENEWAL: Duration = Duration::from_secs(600);
/// The first byte of TLS (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;

/// Where a request comes from; `None` is the proxy.
#[derive(Debug, Clone, Copy)]
pub struct Peer(pub Option<IpAddr>);

/// Binds the sockets, and answers for as long as the process runs.
pub async fn listen(config: &Config, directory: &Path, app: App) -> io::Result<()> {
    let router = super::router(app);
    if let Some(path) = &config.proxy_socket {
        tokio::spawn(serve_proxy(bind(path).map_err(at(path))?, router.clone()));
        tracing::info!("listening for a proxy on {}", path.display());
        if config.listen.is_none() {
            return Ok(());
        }
    }
    let address = config.listen.unwrap_or(SocketAddr::from(([0; 4], PORT)));
    let certificate = match config.https_certificate.clone() {
        Some(certificate) => Certificate::Given {
            key: config.https_key.clone().unwrap_or(certificate.with_extension("key")),
            certificate,
        },
        None => {
            let directory = directory.join("tls");
            tracing::info!(
                "browsers warn of the certificate until they trust {}/ca.crt, or https_certificate names yours",
                directory.display()
            );
            Certificate::Own { directory, address: address.ip() }
        }
    };
    let tls = certificate.load()?;
    let listener = TcpListener::bind(address)
        .await
        .map_err(|error| io::Error::other(format!("listen: {address}: {error}")))?;
    let address = listener.local_addr()?;
    let shown = if address.ip().is_unspecified() {
        format!("{}:{}", host_name(), address.port())
    } else {
        address.to_string()
    };
    tracing::info!("coordinatool {} listening on https://{shown}/", coordinatool_base::VERSION);
    tokio::spawn(serve_browsers(listener, tls, certificate, router));
    Ok(())
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    if path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    // Whoever can connect can be anybody.
    fs::set_permissions(path, Permissions::from_mode(0o660))?;
    Ok(listener)
}

fn connections<L: Listener>(listener: L) -> accept::Incoming<L> {
    accept::Incoming::new(listener, "cannot accept a connection").retry_delay(ACCEPT_RETRY_DELAY)
}

async fn serve_proxy(listener: UnixListener, router: Router) {
    let mut connections = connections(listener);
    loop {
        let (stream, ..) = connections.accept().await;
        tokio::spawn(converse(stream, false, Peer(None), router.clone()));
    }
}

async fn serve_browsers(
    listener: TcpListener,
    mut tls: TlsAcceptor,
    certificate: Certificate,
    router: Router,
) {
    let mut connections = connections(listener).max_connections(MAX_CONNECTIONS);
    let mut per_address = AddressLimit::new(MAX_CONNECTIONS_PER_ADDRESS);
    let mut loaded = Instant::now();
    loop {
        let (stream, from, slot) = connections.accept().await;
        let Some(share) = per_address.admit(from.ip()) else { continue };
        if loaded.elapsed() > RENEWAL {
            loaded = Instant::now();
            tls = certificate
                .load()
                .inspect_err(|error| tracing::warn!("the old certificate stays in use: {error}"))
                .unwrap_or(tls);
        }
        let tls = tls.clone();
        let router = router.clone();
        tokio::spawn(async move {
            if let Err(error) = greet(stream, tls, Peer(Some(from.ip())), router).await {
                tracing::debug!("{from}: {error}");
            }
            drop((slot, share));
        });
    }
}

async fn greet(mut stream: TcpStream, tls: TlsAcceptor, peer: Peer, router: Router) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [0; 4096];
    timeout(PATIENCE, stream.peek(&mut first)).await??;
    if first[0] != HANDSHAKE {
        // What is left unread would have the answer replaced by a reset.
        stream.try_read(&mut first)?;
        return stream
            .write_all(b"HTTP/1.0 400 Bad Request\r\n\r\nThe address of this page begins with https://\n")
            .await;
    }
    let stream = timeout(PATIENCE, tls.accept(stream)).await??;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    converse(stream, is_http2, peer, router).await
}

async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    is_http2: bool,
    peer: Peer,
    router: Router,
) -> io::Result<()> {
    let stream = TokioIo::new(stream);
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(peer);
        router.call(request)
    });
    if is_http2 {
        let mut server = http2::Builder::new(TokioExecutor::new());
        let connection =
            server.timer(TokioTimer::new()).keep_alive_interval(PATIENCE).serve_connection(stream, service);
        for_a_lifetime(connection, http2::Connection::graceful_shutdown).await
    } else {
        let mut server = http1::Builder::new();
        let connection =
            server.timer(TokioTimer::new()).header_read_timeout(PATIENCE).serve_connection(stream, service);
        for_a_lifetime(connection, http1::Connection::graceful_shutdown).await
    }
}

async fn for_a_lifetime<C: Future<Output = hyper::Result<()>>>(
    connection: C,
    close: fn(std::pin::Pin<&mut C>),
) -> io::Result<()> {
    let mut connection = std::pin::pin!(connection);
    if let Ok(ended) = timeout(LIFETIME, &mut connection).await {
        return ended.map_err(io::Error::other);
    }
    close(connection.as_mut());
    timeout(3 * PATIENCE, connection).await?.map_err(io::Error::other)
}
